//! Requests from the sandbox of a child namespace. The network is in memory.

use crate::testing::{FakeWebServer, make_response, redirect};
use crate::{Http, HttpOptions, Proxies};
use holdfast_base::runtime::answer_memory::AnswerMemory;
use holdfast_base::runtime::sandbox::{HostAccess, Sandbox, SandboxAccounts, SandboxRules};

#[tokio::test]
async fn no_redirect_leads_to_a_local_address() {
    for proxy in [None, Some("192.0.2.9:3128".to_string())] {
        for target in ["http://169.254.1.1/", "http://127.0.0.1:8200/", "http://[::1]/"] {
            let web = FakeWebServer::new(move |_| redirect(302, target));
            let proxies = Proxies { http: proxy.clone(), ..Proxies::default() };
            let options = HttpOptions { proxies, ..HttpOptions::default() };
            let http = Http::new(web.sandboxed_runtime(HostAccess::default()), options);
            let error = http.fetch("http://192.0.2.1/keys").await.unwrap_err();
            assert!(error.reason.contains("allowed_addresses"), "{target}: {error}");
            assert_eq!(web.take_requests().len(), 1, "{target}");
        }
    }
}

#[tokio::test]
async fn the_text_and_the_parsed_values_of_an_answer_count_for_the_tenant() {
    let many_values = format!("[{}0]", "0,".repeat(5000));
    for (body, fits) in [("x".repeat(100_000), true), ("x".repeat(500_000), false), (many_values, false)] {
        let web = FakeWebServer::new(move |_| make_response(200, &body));
        let rules = SandboxRules { max_connections: 1, max_memory_bytes: 200_000, ..SandboxRules::default() };
        let sandbox = Sandbox::new(&web.runtime(), &Default::default(), rules, &SandboxAccounts::default());
        let http = Http::new(sandbox.runtime.clone(), HttpOptions::default());
        let call = http.send(crate::Request::get("http://192.0.2.1/"));
        match AnswerMemory::new(&sandbox).scope(Box::pin(call)).await {
            Ok(_) => assert!(fits),
            Err(error) => assert!(!fits && error.reason.contains("max_memory_bytes"), "{error}"),
        }
        assert_eq!(sandbox.accounts.memory.held_by(sandbox.rules.tenant), 0);
    }
}
