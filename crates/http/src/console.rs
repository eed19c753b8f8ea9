//! The web console at `/ui/`: the pages that `console/` builds, and their security headers.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::Uri;
use axum::routing::get;

use crate::app::to_http_response;
use crate::error::Refusal;
use crate::reply::Reply;
use crate::service::Service;
use holdfast_backend::logical::namespace::check_name;

/// The built pages (`console/README.md`): name, media type, bytes.
const FILES: &[(&str, &str, &[u8])] = &[
    ("index.html", "text/html; charset=utf-8", include_bytes!("../../../console/dist/index.html")),
    ("console.js", "text/javascript; charset=utf-8", include_bytes!("../../../console/dist/console.js")),
    ("console.css", "text/css; charset=utf-8", include_bytes!("../../../console/dist/console.css")),
    ("icon.svg", "image/svg+xml", include_bytes!("../../../console/dist/icon.svg")),
    ("authorize.html", "text/html; charset=utf-8", include_bytes!("../../../console/dist/authorize.html")),
    ("authorize.js", "text/javascript; charset=utf-8", include_bytes!("../../../console/dist/authorize.js")),
];

/// A page may only run its own scripts, connect to this server, and must not appear within another page.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Returns the routes of the console, and the redirect from `/`.
pub(crate) fn routes() -> Router<Arc<Service>> {
    let to_console =
        |State(service): State<Arc<Service>>| async move { to_http_response(&service, Reply::redirect("", "/ui/")) };
    Router::new()
        .route("/", get(to_console))
        .route("/ui", get(to_console))
        .route("/ui/vault", get(to_console))
        .route("/ui/vault/", get(to_console))
        .route(
            "/ui/vault/{*path}",
            get(|State(service): State<Arc<Service>>, Path(path): Path<String>, uri: Uri| async move {
                let (encoded, query) = (uri.path().trim_start_matches("/ui/vault/"), uri.query().unwrap_or_default());
                let reply = serve_vault_path(&path, query).unwrap_or_else(|| redirect_bookmark(encoded, query));
                to_http_response(&service, reply)
            }),
        )
        .route("/ui/", get(|State(service): State<Arc<Service>>| async move { to_http_response(&service, serve_file("index.html")) }))
        .route(
            "/ui/{name}",
            get(|State(service): State<Arc<Service>>, Path(name): Path<String>| async move {
                to_http_response(&service, serve_file(&name))
            }),
        )
}

/// Serves the paths of Vault's console that other programs know.
fn serve_vault_path(path: &str, query: &str) -> Option<Reply> {
    let segments: Vec<&str> = path.split('/').collect();
    Some(match segments.as_slice() {
        // OIDC providers redirect users here after a login.
        ["auth", _, ..] => Reply::redirect("", &format!("/ui/?{query}")),
        // OpenID Connect clients of this server send users here for the login. The page sends passwords below this path.
        [namespace @ .., "identity", "oidc", "provider", _, "authorize"] => {
            match namespace.iter().all(|name| check_name(name).is_ok()) {
                true => serve_file("authorize.html"),
                false => Refusal::NoSuchPath.reply(""),
            }
        }
        _ => return None,
    })
}

/// Redirects an address of Vault's console to the page with the same object, or else to the nearest list. The segments
/// stay percent-encoded: Vault encodes the slashes in a name, and our console decodes each segment.
fn redirect_bookmark(path: &str, query: &str) -> Reply {
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let folder = |segments: &[&str]| segments.iter().flat_map(|segment| [*segment, "/"]).collect::<String>();
    let page = match segments.as_slice() {
        ["secrets" | "secrets-engines", mount, rest @ ..] => match rest {
            ["kv", "list", names @ ..] | ["list", names @ ..] => format!("secrets/{mount}/{}", folder(names)),
            ["kv", "create" | "configuration"] => format!("secrets/{mount}/"),
            ["kv", name, ..] => format!("secrets/{mount}/{name}"),
            ["show" | "edit", names @ ..] => format!("secrets/{mount}/{}", names.join("/")),
            _ => format!("secrets/{mount}/"),
        },
        ["policy", "acl", name, ..] => format!("policies/{name}"),
        ["policies" | "policy", ..] => "policies/".into(),
        ["access", "identity" | "mfa" | "oidc", ..] => "identity/".into(),
        ["access", page @ ("leases" | "namespaces"), ..] => format!("{page}/"),
        ["access", "token", ..] => "tokens/".into(),
        ["access", mount @ ..] => format!("logins/{}", folder(mount.get(..1).unwrap_or_default())),
        ["settings", "auth", ..] => "logins/".into(),
        ["storage", "raft", "restore"] => "snapshots/".into(),
        ["storage", ..] | ["settings", "seal"] => "cluster/".into(),
        ["replication", ..] => "sites/".into(),
        ["tools", ..] => "tools/".into(),
        _ => String::new(),
    };
    let namespace = query.split('&').find(|pair| pair.starts_with("namespace="));
    Reply::redirect("", &format!("/ui/#/{page}{}", namespace.map(|pair| format!("?{pair}")).unwrap_or_default()))
}

fn serve_file(name: &str) -> Reply {
    let Some((_, media_type, bytes)) = FILES.iter().find(|(known, _, _)| *known == name) else {
        return Refusal::NoSuchPath.reply("");
    };
    Reply::raw(200, *media_type, *bytes)
        .with_header("Content-Security-Policy", POLICY)
        .with_header("X-Content-Type-Options", "nosniff")
        .with_header("Referrer-Policy", "no-referrer")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_page_is_served_below_a_namespace() {
        for (namespace, status) in [("", 200), ("a/", 200), ("a/x/", 200), ("a//", 404), ("sys/", 404)] {
            let path = format!("{namespace}identity/oidc/provider/default/authorize");
            assert_eq!(serve_vault_path(&path, "").unwrap().status, status, "{path}");
        }
    }

    #[test]
    fn pages_refer_only_to_existing_files() {
        for (page, front) in [("index.html", "./"), ("authorize.html", "/ui/")] {
            let page = String::from_utf8(serve_file(page).body.to_vec()).unwrap();
            let names: Vec<&str> = page.split('"').filter_map(|text| text.strip_prefix(front)).collect();
            assert!(names.len() > 1, "{names:?}");
            for name in names {
                assert_eq!(serve_file(name).status, 200, "{name}");
            }
            let is_allowed = !page.contains("<script>") && !page.contains("style=");
            assert!(is_allowed, "the policy forbids a part of the page");
        }
        assert_eq!(serve_file("../Cargo.toml").status, 404);
    }
}
