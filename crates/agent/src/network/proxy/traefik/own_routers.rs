//! The routers whose requests reach no task.

use serde_json::json;
use swarm_types::proxy::CHALLENGE_PATH;

use super::{Http, OFFLOADED, RESERVED_PRIORITY, Router, TOP_PRIORITY, balancer, quoted};
use crate::network::proxy::{middlewares, paths, responder};

impl Http {
    /// Answers 404 for the paths of `host` that have no route, so that no wildcard gets them.
    pub(super) fn reserve_host(&mut self, index: usize, host: &str, proxies: &[String]) {
        let not_found = self.add_middleware(middlewares::refuse(404));
        let mut add = |entry_point, rule| {
            let router =
                Router { entry_point, rule, priority: RESERVED_PRIORITY, service: "noop@internal" };
            let name = format!("reserved-{index}-{entry_point}");
            self.add_router(name, router, vec![not_found.clone()]);
        };
        let rule = format!("Host({})", quoted(host));
        if !proxies.is_empty() {
            add("http", format!("{rule} && {OFFLOADED}"));
        }
        add("https", rule);
    }

    /// Answers 400 for [`paths::AMBIGUOUS`].
    fn refuse_ambiguous_paths(&mut self) {
        let bad_request = self.add_middleware(middlewares::refuse(400));
        for entry_point in ["http", "https"] {
            let rule = paths::AMBIGUOUS.to_owned();
            let priority = TOP_PRIORITY + 1;
            let router = Router { entry_point, rule, priority, service: "noop@internal" };
            self.add_router(format!("ambiguous-{entry_point}"), router, vec![bad_request.clone()]);
        }
    }

    /// Adds the routers that apply to all host names.
    pub(super) fn add_own_routers(&mut self, health_path: &str) {
        self.refuse_ambiguous_paths();
        let entry_point = "http";
        let priority = TOP_PRIORITY;
        let rule = format!("PathPrefix({})", quoted(CHALLENGE_PATH));
        let challenge = Router { entry_point, rule, priority, service: "challenge" };
        self.add_router("challenge".to_owned(), challenge, Vec::new());
        self.services
            .insert("challenge".to_owned(), balancer([format!("http://{}", responder::ADDRESS)]));

        // The middleware would pass an offloaded request to `noop`, which answers 418.
        let rule = format!("!{OFFLOADED}");
        let redirect = Router { entry_point, rule, priority: 1, service: "noop@internal" };
        let to_https =
            json!({"redirectScheme": {"scheme": "https", "port": "443", "permanent": true}});
        let chain = self.add_middlewares([to_https]);
        self.add_router("redirect".to_owned(), redirect, chain);

        if !health_path.is_empty() {
            for entry_point in ["http", "https"] {
                let rule = format!("Path({})", quoted(health_path));
                let health = Router { entry_point, rule, priority, service: "ping@internal" };
                self.add_router(format!("health-{entry_point}"), health, Vec::new());
            }
        }
    }
}
