// Tables, and the buttons for their pages.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { PAGE_SIZE, type Paging } from "../paging";
import { Button, SearchField } from "./controls";
import { Empty } from "./layout";

// On a narrow screen each row becomes a block, and `data-label` names its cells.
export function Table(props: {
  label: string;
  head: string[];
  rows: ComponentChildren[][];
  empty?: ComponentChildren;
}) {
  if (props.rows.length === 0) return <>{props.empty}</>;
  return (
    <table aria-label={props.label}>
      <thead>
        <tr>
          {props.head.map((name) => (
            <th key={name} scope="col">
              {name}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {props.rows.map((row, index) => (
          <tr key={index}>
            {row.map((cell, at) => (
              <td key={props.head[at]} data-label={props.head[at]}>
                {cell}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

// A cell that stays on one line if it can, even if it has hyphens.
export const nameCell = (name: string) => <span class="name">{name}</span>;

export function Pager({ paging, of }: { paging: Paging; of: string }) {
  if (!paging.previous && !paging.next) return null;
  return (
    <div class="row pager">
      <span class="quiet">Page {paging.number}</span>
      <Button label="Previous" of={`page of ${of}`} kind="small" onClick={paging.previous} />
      <Button label="Next" of={`page of ${of}`} kind="small" onClick={paging.next} />
    </div>
  );
}

// A table of items that are all in memory, with a filter and pages.
export function FilteredTable<T>(props: {
  label: string;
  head: string[];
  items: T[];
  text: (item: T) => string;
  row: (item: T) => ComponentChildren[];
  empty?: ComponentChildren;
  buttons?: ComponentChildren;
}) {
  const [filter, setFilter] = useState("");
  const [wantedPage, setPage] = useState(1);
  const matches = props.items.filter((item) => props.text(item).toLowerCase().includes(filter.toLowerCase()));
  const pages = Math.max(Math.ceil(matches.length / PAGE_SIZE), 1);
  const number = Math.min(wantedPage, pages);
  const paging = {
    number,
    previous: number > 1 ? () => setPage(number - 1) : undefined,
    next: number < pages ? () => setPage(number + 1) : undefined,
  };
  const search = (text: string) => {
    setFilter(text);
    setPage(1);
  };
  return (
    <>
      {props.items.length > 0 && (
        <div class="row spread">
          <SearchField label="Filter" value={filter} onChange={search} />
          {props.buttons}
        </div>
      )}
      <Table
        label={props.label}
        head={props.head}
        rows={matches.slice((number - 1) * PAGE_SIZE, number * PAGE_SIZE).map(props.row)}
        empty={props.items.length ? <Empty title="Nothing matches the filter." /> : props.empty}
      />
      <Pager paging={paging} of={props.label} />
    </>
  );
}
