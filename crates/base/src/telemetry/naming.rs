//! Decides on the name and labels of a series, and whether it is shown.

use std::borrow::Cow;

use super::table::Metric;

/// The operator's settings for names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricNaming {
    /// Replaces the prefix `vault`.
    pub prefix: Option<String>,
    /// The value of the label `host`; `None` for no such label.
    pub host: Option<String>,
    /// Whether to add the namespace to the counts of leases by expiry.
    pub namespaces: bool,
    /// Rules for metrics whose names begin with a text: true shows them, false hides them. The longest matching text
    /// decides; if two are equal, the metric is hidden.
    pub rules: Vec<(bool, String)>,
    /// Whether to show metrics without a rule.
    pub default: bool,
}

impl Default for MetricNaming {
    fn default() -> MetricNaming {
        MetricNaming { prefix: None, host: None, namespaces: false, rules: Vec::new(), default: true }
    }
}

/// The dotted name of a series and its labels.
pub type SeriesName<'a> = (Cow<'static, str>, Vec<(&'static str, Cow<'a, str>)>);

impl MetricNaming {
    /// Returns the name and labels of the series with these values of its labels; `None` if it is hidden.
    pub(super) fn name<'a>(
        &'a self,
        figure: Metric,
        cluster: Option<&'a str>,
        values: &[&'a str],
    ) -> Option<SeriesName<'a>> {
        let spec = figure.spec();
        let (mut name, mut labels) = (Cow::Borrowed(spec.name), Vec::new());
        if let Some(cluster) = cluster.filter(|_| spec.labels.first() == Some(&"cluster")) {
            labels.push(("cluster", Cow::Borrowed(cluster)));
        }
        if spec.labels.contains(&"namespace") || self.namespaces && figure == Metric::LeasesByEnd {
            let namespace = values.get(figure.explicit_labels().len()).copied();
            labels.push(("namespace", Cow::Borrowed(namespace.unwrap_or("root"))));
        }
        for (label, value) in figure.explicit_labels().iter().zip(values) {
            let place = format!("{{{label}}}");
            match name.contains(&place) {
                true => name = Cow::Owned(name.replace(&place, &value.replace('/', "-"))),
                false => labels.push((*label, Cow::Borrowed(*value))),
            }
        }
        if !self.is_allowed(&name) {
            return None;
        }
        if let Some(prefix) = &self.prefix
            && let Some(rest) = name.strip_prefix("vault.")
        {
            name = Cow::Owned(if prefix.is_empty() { rest.to_string() } else { format!("{prefix}.{rest}") });
        }
        labels.extend(self.host.as_deref().map(|host| ("host", Cow::Borrowed(host))));
        Some((name, labels))
    }

    fn is_allowed(&self, name: &str) -> bool {
        let fitting = self.rules.iter().filter(|(_, beginning)| name.starts_with(beginning));
        fitting.max_by_key(|(shown, beginning)| (beginning.len(), !shown)).map_or(self.default, |(shown, _)| *shown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_configuration() {
        let naming = MetricNaming {
            prefix: Some("hf".into()),
            host: Some("n1".into()),
            namespaces: true,
            rules: vec![
                (false, "vault.token".into()),
                (true, "vault.token.creation".into()),
                (true, "vault.token".into()),
            ],
            default: true,
        };
        let shown = |figure, values: &[&str]| {
            let (name, labels) = naming.name(figure, Some("c"), values)?;
            Some(labels.iter().fold(name.into_owned(), |text, (label, value)| format!("{text} {label}={value}")))
        };
        assert_eq!(shown(Metric::Unsealed, &[]).unwrap(), "hf.core.unsealed cluster=c host=n1");
        assert_eq!(shown(Metric::Route, &["read", "a/b/"]).unwrap(), "hf.route.read.a-b- host=n1");
        assert_eq!(shown(Metric::ProcessFiles, &[]).unwrap(), "process_open_fds host=n1");
        assert_eq!(shown(Metric::TokenCount, &[]), None);
        let ends = "hf.expire.leases.by_expiration cluster=c namespace=root expiring=1h host=n1";
        assert_eq!(shown(Metric::LeasesByEnd, &["1h"]).unwrap(), ends);
        let creation = shown(Metric::TokenCreation, &["userpass", "auth/userpass/", "1h", "service"]).unwrap();
        assert!(
            creation.starts_with("hf.token.creation cluster=c namespace=root auth_method=userpass mount_point="),
            "{creation}"
        );
    }
}
