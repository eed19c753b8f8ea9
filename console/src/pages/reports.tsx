// The reports for auditors, and the offboarding of a person.

import { useState } from "preact/hooks";
import { call, type Data } from "../api";
import { Form } from "../components/actions";
import { confirm } from "../components/confirm";
import { Button, Checkbox, Field } from "../components/controls";
import { Card, Empty, PageHead, type Tab, Tabs } from "../components/layout";
import { FilteredTable } from "../components/table";
import { Warnings } from "../components/warnings";
import { download } from "../download";
import { label, time } from "../format";
import { useAction } from "../hooks";
import type { Location } from "../location";
import { usePermissions } from "../permissions";

// The tab's title, the report's field with its label, its first value, and a hint.
const REPORTS = {
  access: ["Access", "path", "Path", "*", "A `*` at the end stands for all paths that begin like it."],
  unused: ["Unused", "period", "Without a use for", "90d", "1 to 400 days."],
  expiring: ["Expiring", "within", "Ending within", "30d", "Such as `12h` or `30d`."],
  offboarding: ["Offboarding", "entity", "Entity", "", "The name or the ID of the person's entity."],
} as const;

type Name = keyof typeof REPORTS;

export const REPORT_PATHS = Object.keys(REPORTS).map((name) => `sys/reports/${name}`);

type Row = Record<string, string> & { request?: { path: string; data: Data } };

interface Report {
  columns: string[];
  rows: Row[];
  entity?: { id: string; name: string; disabled: boolean };
  notes: string[];
}

async function readReport(name: Name, value: string): Promise<Report> {
  const rows: Row[][] = [];
  let [after, isComplete] = ["", true];
  for (;;) {
    type Page = Report & { next: string; complete: boolean; counted_since?: string };
    const query = { [REPORTS[name][1]]: value, after };
    const { data, warnings } = await call<Page>("GET", `sys/reports/${name}`, undefined, { query });
    rows.push(data.rows);
    [after, isComplete] = [data.next, isComplete && data.complete];
    if (after) continue;
    const counted =
      data.counted_since && !warnings?.length ? [`Uses are counted since ${time(data.counted_since)}.`] : [];
    const hidden = isComplete ? [] : ["The report leaves out objects that you may not see."];
    return { ...data, rows: rows.flat(), notes: [...(warnings ?? []), ...counted, ...hidden] };
  }
}

// A spreadsheet would run a cell that begins like a formula.
function toCsv({ columns, rows }: Report): string {
  const cell = (text = "") => `"${text.replace(/^[=+\-@\t\r]/, "'$&").replaceAll('"', '""')}"`;
  const lines = [columns, ...rows.map((row) => columns.map((column) => row[column]))];
  return lines.map((line) => `${line.map(cell).join(",")}\r\n`).join("");
}

export function Reports({ at }: { at: Location }) {
  const permissions = usePermissions();
  const names = (Object.keys(REPORTS) as Name[]).filter((name) => permissions.allows("read", `sys/reports/${name}`));
  const name = names.find((it) => it === at.query.tab) ?? names[0] ?? "access";
  const tabs = names.map((it): Tab => [REPORTS[it][0], it]);
  return (
    <>
      <PageHead title="Reports" badge="Preview" about="Each report covers this namespace and those below it." />
      <Tabs page="reports/" tabs={tabs} current={name} />
      <ReportForm key={name} name={name} />
    </>
  );
}

function ReportForm({ name }: { name: Name }) {
  const [title, , fieldLabel, start, hint] = REPORTS[name];
  const [value, setValue] = useState<string>(start);
  const [report, setReport] = useState<Report & { time: string }>();
  const show = (found?: Report) => setReport(found && { ...found, time: new Date().toISOString() });
  const create = async () => {
    show(undefined);
    show(await readReport(name, value.trim()));
  };
  const save = report && <Button label="Download as CSV" onClick={() => download(`${name}.csv`, toCsv(report))} />;
  return (
    <>
      <Card>
        <Form submit="Show the report" onSubmit={create}>
          <Field label={fieldLabel} value={value} onChange={setValue} required hint={hint} />
        </Form>
      </Card>
      {report && (
        <Card title={`${title} at ${time(report.time)}`}>
          <Warnings texts={report.notes} />
          <FilteredTable
            label={title}
            head={report.columns.map(label)}
            items={report.rows}
            text={(row) => report.columns.map((column) => row[column]).join(" ")}
            row={(row) => report.columns.map((column) => row[column])}
            empty={<Empty title="The report has no row." />}
            buttons={save}
          />
        </Card>
      )}
      {report?.entity && <Offboarding key={report.entity.id} entity={report.entity} onChange={show} />}
    </>
  );
}

function Offboarding({ entity, onChange }: { entity: NonNullable<Report["entity"]>; onChange: (it: Report) => void }) {
  const [endsCreated, setEndsCreated] = useState(false);
  const action = useAction();
  const path = `identity/entity/id/${entity.id}`;
  const offboard = async () => {
    const what = endsCreated ? "its tokens, and the credentials that it has created" : "its tokens";
    if (!(await confirm("Offboard", `Disable ${entity.name}, and end ${what}?`, { name: entity.name })))
      return undefined;
    await call("POST", path, { disabled: true });
    // Until now, the person could still create credentials.
    const report = await readReport("offboarding", entity.id);
    const failures: string[] = [];
    for (const row of report.rows) {
      if (!row.request || !(row.step === "end" || endsCreated)) continue;
      const sent = call("POST", row.request.path, row.request.data, { namespace: row.namespace });
      const failure = await sent.then(
        () => undefined,
        (error: Error) => error,
      );
      row.step = failure ? "failed" : "ended";
      if (failure) failures.push(`${row.name}: ${failure.message}`);
    }
    onChange(report);
    if (failures.length) throw new Error(`The entity is disabled, but these have not ended. ${failures.join(". ")}`);
    return `${entity.name} is disabled. The report shows what has ended, and what is left to review and to rotate.`;
  };
  if (!usePermissions().allows("update", path)) return null;
  return (
    <Card title={`Offboard ${entity.name}`} about={`The entity is ${entity.disabled ? "disabled" : "enabled"}.`}>
      <Form submit="Offboard" onSubmit={offboard} action={action}>
        <Checkbox
          label="Also end the credentials to review"
          value={endsCreated}
          onChange={setEndsCreated}
          hint="Applications may depend on the orphan tokens and secret IDs that this person has created."
        />
      </Form>
    </Card>
  );
}
