//! The format of scripts (`docs/simulation-reference.md`, "Scripts").

use std::time::Duration;

use hyper::Method;

use super::case::is_exception;
use crate::scenario::parse_duration;

#[derive(Clone, Debug, Default)]
pub struct Script {
    pub name: String,
    /// The header and the lines, as a file of their own.
    pub text: String,
    /// Whether the script needs the database, the account service or a provider of identities.
    pub has_services: bool,
    /// Whether a child namespace cannot run the script.
    pub is_root_only: bool,
    /// Whether the script uses something that a node keeps only in its memory.
    pub is_volatile: bool,
    /// Number of the first lines, which come from the set-up of another script.
    pub inherited_lines: usize,
    pub lines: Vec<Line>,
}

#[derive(Clone, Debug)]
pub struct Line {
    pub text: String,
    pub label: Option<String>,
    pub action: Action,
    /// The set-up is never disturbed.
    pub is_set_up: bool,
    /// Whether the line is sent only as the rival of other lines.
    pub is_rival: bool,
    pub is_refused: bool,
    pub works_once: bool,
    /// Set if the refusal must outlast each change, except a change that names one of these texts.
    pub lasting: Option<Vec<String>>,
    /// The time at which the request stops working: a field of an earlier answer, or `LABEL+DURATION`.
    pub until: Option<String>,
    /// The disturbances after which the request may leave a part of its work.
    pub exceptions: Vec<String>,
}

#[derive(Clone, Debug)]
pub enum Action {
    Request(Request),
    /// Moves all clocks forward.
    Jump(Duration),
    Wait(Duration),
}

/// A request whose texts may have references to earlier answers.
#[derive(Clone, Debug, Default)]
pub struct Request {
    pub method: Method,
    pub path: String,
    /// `None` is the root token.
    pub token: Option<String>,
    pub body: String,
    /// The label of the answer whose bytes are the body.
    pub upload: Option<String>,
    pub is_wrapped: bool,
    pub has_certificate: bool,
}

impl Line {
    pub fn request(&self) -> Option<&Request> {
        if let Action::Request(request) = &self.action { Some(request) } else { None }
    }
}

impl Request {
    pub fn path_without_query(&self) -> &str {
        self.path.split('?').next().unwrap_or_default()
    }

    pub fn is_read(&self) -> bool {
        matches!(self.method.as_str(), "GET" | "LIST")
    }

    /// Returns the path of the mount that the request enables.
    pub fn enabled_mount(&self) -> Option<String> {
        let path =
            self.path.strip_prefix("sys/").filter(|_| self.method == Method::POST && self.body.contains("\"type\""))?;
        let mount = path.strip_prefix("mounts/").or(path.starts_with("auth/").then_some(path))?;
        Some(format!("{mount}/"))
    }
}

/// Returns the scripts of a file. The error names the line.
pub fn parse_scripts(text: &str) -> Result<Vec<Script>, String> {
    let mut scripts: Vec<Script> = Vec::new();
    for line in join_continued_lines(text) {
        let failed = |what: String| format!("`{line}`: {what}");
        if let Some(header) = line.strip_prefix('[') {
            let script = parse_header(header, &scripts).map_err(failed)?;
            scripts.push(Script { inherited_lines: script.lines.len(), ..script });
            continue;
        }
        let script = scripts.last_mut().ok_or_else(|| failed("a script begins with `[NAME]`".into()))?;
        script.text += &format!("{line}\n");
        match line.as_str() {
            "---" => script.lines.iter_mut().for_each(|line| line.is_set_up = true),
            _ => script.lines.push(parse_line(&line).map_err(failed)?),
        }
    }
    for script in &scripts {
        for (index, line) in script.lines.iter().enumerate() {
            check_line(line, &script.lines[..index]).map_err(|what| format!("`{}`: {what}", line.text))?;
        }
    }
    Ok(scripts)
}

/// Refuses the mistakes that would leave a check out.
fn check_line(line: &Line, earlier: &[Line]) -> Result<(), String> {
    if line.is_set_up && line.until.is_some() {
        return Err("`until` has no effect in the set-up".into());
    }
    if let Some(name) = line.exceptions.iter().find(|name| !is_exception(name)) {
        return Err(format!("`{name}` is no disturbance"));
    }
    let references = line.text.split("${").skip(1).chain(line.until.as_deref());
    let labels = references.filter_map(|reference| reference.split(['.', '+', '}']).next());
    let is_known = |label: &str| label == "fixed" || earlier.iter().any(|line| line.label.as_deref() == Some(label));
    match labels.chain(line.request().and_then(|request| request.upload.as_deref())).find(|label| !is_known(label)) {
        Some(label) => Err(format!("no earlier line has the label `{label}`")),
        None => Ok(()),
    }
}

fn join_continued_lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
        match lines.last_mut().filter(|_| line.starts_with(' ')) {
            Some(last) => *last += &format!(" {}", line.trim()),
            None => lines.push(line.to_string()),
        }
    }
    lines
}

fn parse_header(header: &str, earlier: &[Script]) -> Result<Script, String> {
    let (name, words) = header.split_once(']').ok_or("the `]` is missing")?;
    if !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_') {
        return Err("a name has only letters, digits, `-` and `_`".into());
    }
    let (mut script, mut flags) = (Script { name: name.to_string(), ..Script::default() }, String::new());
    for word in words.split_whitespace() {
        if let Some(base) = word.strip_prefix("from=") {
            let base = earlier.iter().find(|script| script.name == base).ok_or("no earlier script has this name")?;
            script.lines.extend(base.lines.iter().filter(|line| line.is_set_up).cloned());
            continue;
        }
        match word {
            "services" => script.has_services = true,
            "root" => script.is_root_only = true,
            "volatile" => script.is_volatile = true,
            _ => return Err(format!("unknown word `{word}`")),
        }
        flags += &format!(" {word}");
    }
    let set_up: String = script.lines.iter().map(|line| format!("{}\n", line.text)).collect();
    script.text = format!("[{name}]{flags}\n{set_up}{}", if set_up.is_empty() { "" } else { "---\n" });
    Ok(script)
}

fn parse_line(text: &str) -> Result<Line, String> {
    let (head, body) = text.find(" {").map_or((text, ""), |at| (&text[..at], &text[at + 1..]));
    let mut words = head.split_whitespace().peekable();
    let label = words.next_if(|word| word.ends_with(':')).map(|word| word.trim_end_matches(':').to_string());
    let (Some(verb), Some(target)) = (words.next(), words.next()) else { return Err("expected METHOD PATH".into()) };
    let mut request = Request { path: target.to_string(), body: body.to_string(), ..Request::default() };
    let (mut is_rival, mut is_refused, mut works_once, mut until, mut exceptions) = Default::default();
    let mut lasting = None;
    for word in words {
        match word.split_once('=').unwrap_or((word, "")) {
            ("as", token) => request.token = Some(token.to_string()),
            ("anonymous", "") => request.token = Some(String::new()),
            ("upload", label) => request.upload = Some(label.to_string()),
            ("wrapped", "") => request.is_wrapped = true,
            ("certificate", "") => request.has_certificate = true,
            ("rival", "") => is_rival = true,
            ("refused", "") => is_refused = true,
            ("once", "") => works_once = true,
            ("lasting", names) => lasting = Some(holdfast_base::text::split_list(names).map(str::to_string).collect()),
            ("until", time) => until = Some(time.to_string()),
            ("except", names) => exceptions = holdfast_base::text::split_list(names).map(str::to_string).collect(),
            _ => return Err(format!("unknown word `{word}`")),
        }
    }
    let action = match verb {
        "JUMP" => Action::Jump(parse_duration(target)?),
        "WAIT" => Action::Wait(parse_duration(target)?),
        "GET" | "LIST" | "POST" | "PATCH" | "DELETE" => {
            request.method = verb.parse().map_err(|_| "no method")?;
            Action::Request(request)
        }
        _ => return Err(format!("unknown method `{verb}`")),
    };
    let text = text.to_string();
    Ok(Line { text, label, action, is_set_up: false, is_rival, is_refused, works_once, lasting, until, exceptions })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_takes_the_set_up_of_another() {
        let text = "[a]\nm: POST sys/auth/x {\"type\":\n  \"t\"}\n---\nGET x\n# c\n[b] from=a root\nGET ${m.id} anonymous refused\n";
        let scripts = parse_scripts(text).unwrap();
        let [mount, read] = &scripts[1].lines[..] else { panic!("{:?}", scripts[1]) };
        assert!(mount.is_set_up && !read.is_set_up && read.is_refused && scripts[1].is_root_only);
        assert_eq!(mount.request().unwrap().enabled_mount().as_deref(), Some("auth/x/"));
        assert_eq!(parse_scripts(&scripts[1].text).unwrap()[0].text, scripts[1].text);
    }

    #[test]
    fn an_error_names_its_line() {
        assert_eq!(parse_scripts("[a]\nGET x twice").unwrap_err(), "`GET x twice`: unknown word `twice`");
    }

    #[test]
    fn a_mistake_that_would_leave_a_check_out_is_refused() {
        for (text, error) in [
            ("[a]\nGET x except=powercut", "`powercut` is no disturbance"),
            ("[a]\nGET ${b.id} rival\nb: GET x", "no earlier line has the label `b`"),
            ("[a]\nb: GET x\nGET x until=b+1h\n---", "`until` has no effect in the set-up"),
            ("[a.b]", "a name has only letters, digits, `-` and `_`"),
        ] {
            assert!(parse_scripts(text).unwrap_err().ends_with(error), "{text}");
        }
    }
}
