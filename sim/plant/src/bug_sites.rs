//! Finds places in the source where a small bug can be planted.

use std::collections::BTreeMap;
use std::ops::Range;

use sha2::{Digest, Sha256};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, BinOp, Block, Expr, ImplItemFn, ItemFn, Lit, Pat, ReturnType, Signature, Stmt};

/// A bug that can be planted: a piece of the source and the text that replaces it.
#[derive(Clone, Debug)]
pub struct BugSite {
    /// Name for `--mutant`. It depends on the seed, the function and the changed text, but not on the line. So a bug
    /// keeps its name when the code around it changes.
    pub name: String,
    pub file: String,
    pub line: usize,
    pub function: String,
    /// The change, such as "condition negated".
    pub what: &'static str,
    /// The changed text.
    pub original: String,
    /// Bytes of the file that are replaced.
    pub range: Range<usize>,
    /// The new text, which chooses between old and new behaviour at run time.
    pub changed: String,
}

impl BugSite {
    /// Returns whether both bugs change the same text.
    pub fn overlaps(&self, other: &BugSite) -> bool {
        let (a, b) = (&self.range, &other.range);
        self.file == other.file && (a.start == b.start || a.start < b.end && b.start < a.end)
    }
}

/// Returns all places in a file. The names depend on `seed`.
pub fn find_sites(file: &str, text: &str, seed: u64) -> Result<Vec<BugSite>, String> {
    let tree = syn::parse_file(text).map_err(|error| format!("{file}: {error}"))?;
    let mut finder = SiteFinder { file, text, seed, functions: Vec::new(), seen: BTreeMap::new(), found: Vec::new() };
    finder.visit_file(&tree);
    Ok(finder.found)
}

/// Returns the expression that asks in this file whether the bug `name` is active.
pub fn switch_call(file: &str, name: &str) -> String {
    let base = if file.starts_with("crates/base/") { "crate" } else { "holdfast_base" };
    format!("{base}::runtime::failpoint::mutant(\"{name}\")")
}

/// Stands for the switch of the bug in the new text.
const BUG: &str = "BUG";

/// Texts that only describe what happens. A bug there changes no behaviour, or blinds the simulator's checkers.
const SAID_ONLY: &[&str] = &[
    "plant!(",
    "tracing::",
    "trace.event",
    "trace(",
    "telemetry",
    "metrics",
    "panic_at",
    "die_at",
    "failpoint::",
    "mark(\"",
    "delay(DelayPoint::",
    "misses_cache",
    "syncs.",
];

/// Methods with a counterpart that takes and returns the same types.
const OPPOSITES: &[(&str, &str)] =
    &[("any", "all"), ("all", "any"), ("is_some_and", "is_none_or"), ("is_none_or", "is_some_and")];

struct SiteFinder<'a> {
    file: &'a str,
    text: &'a str,
    seed: u64,
    /// The functions and types around the present place.
    functions: Vec<String>,
    /// Number of bugs with the same description, so that each has its own name.
    seen: BTreeMap<String, usize>,
    found: Vec<BugSite>,
}

impl SiteFinder<'_> {
    fn text_of(&self, node: &impl Spanned) -> &str {
        &self.text[node.span().byte_range()]
    }

    fn add(&mut self, what: &'static str, range: Range<usize>, changed: String) {
        let original = self.text[range.clone()].to_string();
        if SAID_ONLY.iter().any(|word| original.contains(word)) {
            return;
        }
        let function = self.functions.join("::");
        let words = format!("{} {} {function} {what} {original} {changed}", self.seed, self.file);
        let count = self.seen.entry(words.clone()).or_default();
        let digest = Sha256::digest(format!("{words} {count}"));
        *count += 1;
        let name: String = digest.iter().take(4).map(|byte| format!("{byte:02x}")).collect();
        let changed = changed.replace(BUG, &switch_call(self.file, &name));
        let line = self.text[..range.start].matches('\n').count() + 1;
        self.found.push(BugSite { name, file: self.file.into(), line, function, what, original, range, changed });
    }

    /// Replaces an expression. `new` gets its text.
    fn replace(&mut self, what: &'static str, node: &impl Spanned, new: impl Fn(&str) -> String) {
        let changed = new(self.text_of(node));
        self.add(what, node.span().byte_range(), changed);
    }

    /// Visits a function, which can return before it has done anything.
    fn mutate_function(&mut self, attributes: &[Attribute], signature: &Signature, block: &Block) {
        let name = signature.ident.to_string();
        if is_excluded_by_cfg(attributes) || signature.constness.is_some() || ["fmt", "trace"].contains(&name.as_str())
        {
            return;
        }
        self.functions.push(name);
        let output = match &signature.output {
            ReturnType::Default => "()".to_string(),
            ReturnType::Type(_, output) => self.text_of(output).replace(char::is_whitespace, ""),
        };
        let start = block.brace_token.span.open().byte_range().end;
        let only_logs = output == "()" && self.text_of(block).contains("tracing::");
        for value in early_return_values(&output).into_iter().filter(|_| !only_logs) {
            self.add("returns at once", start..start, format!(" if {BUG} {{ return {value}; }}"));
        }
        self.visit_block(block);
        self.functions.pop();
    }

    /// Changes a literal number by one.
    fn mutate_number(&mut self, expr: &Expr) {
        let Expr::Lit(literal) = expr else { return };
        let Lit::Int(number) = &literal.lit else { return };
        let Ok(value) = number.base10_parse::<u64>() else { return };
        let (other, suffix) = (if value == 0 { 1 } else { value - 1 }, number.suffix());
        self.replace("number changed by one", expr, |old| format!("(if {BUG} {{ {other}{suffix} }} else {{ {old} }})"));
    }

    fn mutate_binary(&mut self, expr: &syn::ExprBinary) {
        let (left, right) = (self.text_of(&expr.left).to_string(), self.text_of(&expr.right).to_string());
        let other = match expr.op {
            BinOp::And(_) => {
                for side in [&expr.left, &expr.right].into_iter().filter(|side| !has_let(side)) {
                    self.replace("condition dropped", side, |old| format!("(({old}) || {BUG})"));
                }
                return;
            }
            BinOp::Or(_) => {
                for side in [&expr.left, &expr.right] {
                    self.replace("condition dropped", side, |old| format!("(({old}) && !{BUG})"));
                }
                return;
            }
            BinOp::Eq(_) | BinOp::Ne(_) => {
                return self.replace("comparison negated", expr, |old| format!("(({old}) != {BUG})"));
            }
            BinOp::Add(_) | BinOp::Sub(_) => return self.mutate_number(&expr.right),
            BinOp::Lt(_) => "<=",
            BinOp::Le(_) => "<",
            BinOp::Gt(_) => ">=",
            BinOp::Ge(_) => ">",
            _ => return,
        };
        self.replace("bound off by one", expr, |old| {
            format!("(if {BUG} {{ ({left}) {other} ({right}) }} else {{ {old} }})")
        });
    }

    fn mutate_method_call(&mut self, call: &syn::ExprMethodCall) {
        let name = call.method.to_string();
        let renamed = |finder: &Self, other: &str| {
            let (whole, method) = (call.span().byte_range(), call.method.span().byte_range());
            format!("{}{other}{}", &finder.text[whole.start..method.start], &finder.text[method.end..whole.end])
        };
        let limits = [("min", "max"), ("max", "min")];
        if let Some((_, other)) =
            OPPOSITES.iter().chain(&limits).find(|(known, _)| *known == name && call.args.len() == 1)
        {
            let changed = renamed(self, other);
            let what = if name.starts_with('m') { "other limit taken" } else { "any and all swapped" };
            return self.replace(what, call, |old| format!("(if {BUG} {{ {changed} }} else {{ {old} }})"));
        }
        let is_question = name.starts_with("is_") || name.starts_with("has_") || name.starts_with("contains");
        if is_question || ["starts_with", "ends_with"].contains(&name.as_str()) {
            return self.replace("answer negated", call, |old| format!("(({old}) != {BUG})"));
        }
        let counts = ["saturating_sub", "saturating_add", "checked_sub", "checked_add", "skip", "take", "nth"];
        if counts.contains(&name.as_str()) {
            call.args.iter().for_each(|argument| self.mutate_number(argument));
        }
    }
}

impl<'ast> Visit<'ast> for SiteFinder<'_> {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if !is_excluded_by_cfg(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        if !is_excluded_by_cfg(&item.attrs) {
            self.functions.push(self.text_of(&item.self_ty).to_string());
            visit::visit_item_impl(self, item);
            self.functions.pop();
        }
    }

    fn visit_item_fn(&mut self, item: &'ast ItemFn) {
        self.mutate_function(&item.attrs, &item.sig, &item.block);
    }

    fn visit_impl_item_fn(&mut self, item: &'ast ImplItemFn) {
        self.mutate_function(&item.attrs, &item.sig, &item.block);
    }

    fn visit_trait_item_fn(&mut self, item: &'ast syn::TraitItemFn) {
        if let Some(block) = &item.default {
            self.mutate_function(&item.attrs, &item.sig, block);
        }
    }

    // A constant cannot ask at run time whether a bug is active.
    fn visit_item_const(&mut self, _: &'ast syn::ItemConst) {}
    fn visit_item_static(&mut self, _: &'ast syn::ItemStatic) {}
    fn visit_impl_item_const(&mut self, _: &'ast syn::ImplItemConst) {}
    fn visit_trait_item_const(&mut self, _: &'ast syn::TraitItemConst) {}
    fn visit_item_enum(&mut self, _: &'ast syn::ItemEnum) {}
    fn visit_expr_const(&mut self, _: &'ast syn::ExprConst) {}
    fn visit_type(&mut self, _: &'ast syn::Type) {}
    fn visit_generic_argument(&mut self, _: &'ast syn::GenericArgument) {}
    fn visit_attribute(&mut self, _: &'ast Attribute) {}

    fn visit_expr_repeat(&mut self, repeat: &'ast syn::ExprRepeat) {
        self.visit_expr(&repeat.expr);
    }

    fn visit_pat(&mut self, pattern: &'ast Pat) {
        if let Pat::Guard(guarded) = pattern {
            if !has_let(&guarded.guard) {
                self.replace("guard dropped", &guarded.guard, |old| format!("(({old}) || {BUG})"));
            }
            self.visit_expr(&guarded.guard);
        }
    }

    fn visit_block(&mut self, block: &'ast Block) {
        let steps: Vec<Option<&Expr>> = block.stmts.iter().map(effect_expression).collect();
        for (statement, expr) in block.stmts.iter().zip(&steps) {
            let Some(expr) = expr else { continue };
            self.replace("statement skipped", statement, |old| format!("if !{BUG} {{ {old} }}"));
            if let Expr::Try(tried) = expr {
                let inner = self.text_of(&tried.expr).to_string();
                self.replace("error ignored", statement, |old| {
                    format!("if {BUG} {{ let _ = {inner}; }} else {{ {old} }}")
                });
            }
        }
        for (pair, steps) in block.stmts.windows(2).zip(steps.windows(2)) {
            let (first, second) = (self.text_of(&pair[0]).to_string(), self.text_of(&pair[1]).to_string());
            // Nobody can see the order of two steps in memory.
            if steps.iter().all(Option::is_some) && (first.contains(".await") || second.contains(".await")) {
                let range = pair[0].span().byte_range().start..pair[1].span().byte_range().end;
                let changed = format!("if {BUG} {{ {second} {first} }} else {{ {first} {second} }}");
                self.add("order swapped", range, changed);
            }
        }
        visit::visit_block(self, block);
    }

    fn visit_expr(&mut self, expr: &'ast Expr) {
        match expr {
            Expr::If(branch) => match &*branch.cond {
                cond @ Expr::Let(_) => self.replace("branch never taken", cond, |old| format!("{old} && !{BUG}")),
                cond if has_let(cond) => {}
                cond => self.replace("condition negated", cond, |old| format!("({old}) != {BUG}")),
            },
            Expr::While(looped) => {
                let binds = has_let(&looped.cond);
                self.replace("loop ends at once", &looped.cond, |old| match binds {
                    true => format!("{old} && !{BUG}"),
                    false => format!("({old}) && !{BUG}"),
                });
            }
            Expr::ForLoop(looped) => self.replace("loop ends after the first", &looped.expr, |old| {
                format!("({old}).into_iter().take(if {BUG} {{ 1 }} else {{ usize::MAX }})")
            }),
            Expr::Binary(binary) => self.mutate_binary(binary),
            Expr::MethodCall(call) => self.mutate_method_call(call),
            Expr::Macro(called) if called.mac.path.is_ident("matches") => {
                self.replace("answer negated", expr, |old| format!("({old} != {BUG})"));
            }
            Expr::Lit(literal) if matches!(literal.lit, Lit::Bool(_)) => {
                self.replace("true and false swapped", expr, |old| format!("({old} != {BUG})"));
            }
            _ => {}
        }
        visit::visit_expr(self, expr);
    }
}

/// Returns the expression of a statement that does something and gives no value.
fn effect_expression(statement: &Stmt) -> Option<&Expr> {
    let Stmt::Expr(expr, Some(_)) = statement else { return None };
    let mut inner = expr;
    loop {
        inner = match inner {
            Expr::Try(tried) => &tried.expr,
            Expr::Await(awaited) => &awaited.base,
            Expr::Call(_) | Expr::MethodCall(_) | Expr::Assign(_) => return Some(expr),
            Expr::Binary(binary) if matches!(binary.op, BinOp::AddAssign(_) | BinOp::SubAssign(_)) => {
                return Some(expr);
            }
            _ => return None,
        }
    }
}

/// Returns whether a condition binds names, so that no parentheses may stand around it.
pub fn has_let(expr: &Expr) -> bool {
    match expr {
        Expr::Let(_) => true,
        Expr::Binary(binary) => has_let(&binary.left) || has_let(&binary.right),
        _ => false,
    }
}

/// Returns whether an item is for tests, or for another build than the simulator's.
pub fn is_excluded_by_cfg(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let path = attribute.path();
        let is_test = path.segments.last().is_some_and(|last| last.ident == "test");
        let of_this_build = |list: &syn::MetaList| list.tokens.to_string() == "feature = \"rocksdb\"";
        is_test || path.is_ident("cfg") && !attribute.meta.require_list().is_ok_and(of_this_build)
    })
}

/// Returns simple values of a type, for a function that returns at once.
fn early_return_values(output: &str) -> Vec<String> {
    let inner = output.split_once("Result<").filter(|(before, _)| !before.contains('<'));
    if let Some((_, inner)) = inner {
        let end = inner.char_indices().scan(0i32, |depth, (at, c)| {
            *depth += i32::from("<([".contains(c)) - i32::from(">)]".contains(c));
            Some((at, c, *depth))
        });
        let end = end.into_iter().find(|(_, c, depth)| *c == ',' && *depth == 0 || *depth < 0).map(|(at, _, _)| at);
        return early_return_values(&inner[..end.unwrap_or(inner.len())])
            .iter()
            .map(|value| format!("Ok({value})"))
            .collect();
    }
    match output {
        "()" => vec!["()".into()],
        "bool" => vec!["true".into(), "false".into()],
        "u64" | "u32" | "usize" => vec!["0".into()],
        _ if output.starts_with("Option<") => vec!["None".into()],
        _ if output.starts_with("Vec<") => vec!["Vec::new()".into()],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found_mutations(text: &str) -> Vec<(&'static str, String)> {
        let found = find_sites("a.rs", text, 1).expect("the text is Rust");
        found.into_iter().map(|site| (site.what, site.original)).collect()
    }

    #[test]
    fn finds_conditions_bounds_and_steps() {
        let found = found_mutations("fn a(n: u8) { if n < 3 && b() { log(n); send(n).await?; } }");
        let expected = [
            ("returns at once", ""),
            ("condition negated", "n < 3 && b()"),
            ("condition dropped", "n < 3"),
            ("condition dropped", "b()"),
            ("bound off by one", "n < 3"),
            ("statement skipped", "log(n);"),
            ("statement skipped", "send(n).await?;"),
            ("error ignored", "send(n).await?;"),
            ("order swapped", "log(n); send(n).await?;"),
        ];
        assert_eq!(found, expected.map(|(what, original)| (what, original.to_string())));
    }

    #[test]
    fn leaves_constants_tests_and_logs_alone() {
        let text = "const A: bool = true; const fn b() -> bool { 1 < 2 } #[cfg(test)] mod tests { fn c() { d(); } }
            impl X { fn fmt(&self) { e(); } } static F: [u8; 1 + 1] = [0; 1 + 1];";
        assert_eq!(found_mutations(text), []);
        assert_eq!(found_mutations("fn a() -> X { tracing::info(n); x }"), []);
    }

    #[test]
    fn names_stay_when_other_code_changes() {
        let names = |text: &str, seed| -> Vec<String> {
            find_sites("a.rs", text, seed).expect("the text is Rust").into_iter().map(|site| site.name).collect()
        };
        let before = names("fn a() { b(); }", 1);
        assert_eq!(before, names("fn z() {}\n\nfn a() { b(); }", 1)[1..]);
        assert_ne!(before, names("fn a() { b(); }", 2));
    }

    #[test]
    fn early_values_fit_the_type() {
        assert_eq!(early_return_values("Result<(),RaftError>"), ["Ok(())"]);
        assert_eq!(early_return_values("io::Result<Vec<(u8,u8)>>"), ["Ok(Vec::new())"]);
        assert_eq!(early_return_values("Result<Option<(A,B)>,E>"), ["Ok(None)"]);
        assert_eq!(early_return_values("BoxFuture<'_,io::Result<()>>"), Vec::<String>::new());
    }

    #[test]
    fn a_bug_names_the_crate_of_its_switch() {
        let changed = |file| find_sites(file, "fn a() {}", 1).expect("the text is Rust").remove(0).changed;
        assert!(changed("crates/raft/src/a.rs").contains(" holdfast_base::runtime::"));
        assert!(changed("crates/base/src/a.rs").contains(" crate::runtime::"));
    }
}
