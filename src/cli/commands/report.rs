//! `report`: who has access, what is unused, and what expires.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use super::policy_explain::print_warnings;
use super::{exact_args, optional_arg};
use crate::cli::args::{list_entries, parse_duration};
use crate::cli::context::Context;
use crate::cli::{Failure, Outcome, output};
use crate::client::{ApiRequest, Client};

/// The exit code of a report from which the caller's policies hide objects.
pub(super) const EXIT_INCOMPLETE: u8 = 4;

pub(super) const INCOMPLETE: &str = "The report is incomplete. Unless another warning says why, it lacks locked namespaces, or objects that you may not list or read.";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Report {
    /// List who may use which paths.
    Access(Access),
    /// List the CAs, certificates, tokens, secret IDs and policies that end soon.
    Expiring(Expiring),
    /// List the secrets, roles, policies and tokens without a recent use.
    Unused(Unused),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Kinds {
    /// Only rows of these kinds, separated by commas.
    #[arg(long, value_name = "string")]
    kind: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Access {
    #[command(flatten)]
    kinds: Kinds,
    #[arg(value_name = "[PATH]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Expiring {
    /// The time from now in which they end.
    #[arg(long, value_name = "duration", default_value = "30d", value_parser = parse_duration)]
    within: Duration,
    #[command(flatten)]
    kinds: Kinds,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Unused {
    /// The time without a use: 1 to 400 days.
    #[arg(long = "for", value_name = "duration", default_value = "90d", value_parser = parse_duration)]
    period: Duration,
    #[command(flatten)]
    kinds: Kinds,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// All pages of a report.
#[derive(Default, Deserialize)]
pub(super) struct Pages {
    pub columns: Vec<String>,
    pub rows: Vec<Value>,
    pub complete: bool,
    #[serde(default)]
    pub entity: Value,
    #[serde(default)]
    counted_since: String,
    next: String,
    #[serde(skip)]
    pub warnings: Vec<String>,
}

impl Pages {
    pub async fn read(
        context: &Context,
        client: &Client,
        report: &str,
        (field, value): (&str, &str),
    ) -> Result<Pages, Failure> {
        #[derive(Deserialize)]
        struct Answer {
            data: Pages,
            warnings: Option<Vec<String>>,
        }
        if client.config().wrap_ttl.is_some() {
            return Err(Failure::local("A report has several pages, so it cannot be wrapped"));
        }
        let mut all = Pages { complete: true, ..Pages::default() };
        loop {
            let request =
                ApiRequest::get(format!("sys/reports/{report}")).query(field, value).query("after", &all.next);
            let answer = context.send_and_parse::<Answer>(client, request).await;
            let Answer { data: mut page, warnings } =
                answer.map_err(|failure| failure.context("Error reading the report"))?;
            all.rows.append(&mut page.rows);
            all = Pages {
                rows: all.rows,
                complete: all.complete && page.complete,
                warnings: warnings.unwrap_or_default(),
                ..page
            };
            if all.next.is_empty() {
                return Ok(all);
            }
        }
    }

    pub fn print(&self, context: &Context) -> Outcome {
        let row = |row: &Value| self.columns.iter().map(|column| row[column].clone()).collect();
        output::print_rows(context, &self.columns, self.rows.iter().map(row).collect())
    }
}

pub(super) async fn run(context: &Context, report: Report) -> Outcome {
    let seconds = |duration: Duration| format!("{}s", duration.as_secs());
    let (name, field, value, Kinds { kind }, known): (_, _, _, _, &[&str]) = match report {
        Report::Access(Access { kinds, args }) => {
            let path = optional_arg(args, "0 or 1")?.unwrap_or_else(|| "*".into());
            ("access", "path", path, kinds, &["policy", "role", "group", "entity"])
        }
        Report::Expiring(Expiring { within, kinds, args }) => {
            exact_args::<0>(args)?;
            ("expiring", "within", seconds(within), kinds, &["CA", "certificate", "token", "secret ID", "policy"])
        }
        Report::Unused(Unused { period, kinds, args }) => {
            exact_args::<0>(args)?;
            ("unused", "period", seconds(period), kinds, &["secret", "role", "policy", "token"])
        }
    };
    let (kinds, is_same) =
        (list_entries(&kind), |given: &str, kind: &str| given.replace('-', " ").eq_ignore_ascii_case(kind));
    if let Some(unknown) = kinds.iter().find(|given| !known.iter().any(|kind| is_same(given, kind))) {
        return Err(Failure::local(format!("-kind: expected {}, got {unknown:?}", known.join(", "))));
    }
    let mut pages = Pages::read(context, &context.client().await?, name, (field, &value)).await?;
    pages.rows.retain(|row| {
        kinds.is_empty() || kinds.iter().any(|given| is_same(given, row["kind"].as_str().unwrap_or_default()))
    });
    let columns = &pages.columns;
    pages
        .rows
        .sort_by_cached_key(|row| Vec::from_iter(columns.iter().take(4).map(|it| row[it].as_str().map(String::from))));
    if !pages.counted_since.is_empty() && pages.warnings.is_empty() {
        output::print_error(&format!("Uses are counted without a gap since {}.", pages.counted_since));
    }
    pages.warnings.extend((!pages.complete).then(|| INCOMPLETE.to_string()));
    print_warnings(context, &pages.warnings);
    pages.print(context)?;
    Ok(if pages.complete { 0 } else { EXIT_INCOMPLETE })
}
