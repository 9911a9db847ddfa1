//! Alerts: create, list, remove, test. [`crate::leader::alerts`] sends the problems.

use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::object::alert::{Alert, AlertKind};
use swarm_types::{Change, RequestId, Sensitive};
use tonic::Status;

use super::outcome::was_applied;
use super::{Control, invalid};
use crate::leader::alerts::{record_delivery, webhook};

/// Longest name of an alert, in bytes.
const MAX_NAME: usize = 64;

impl Control {
    pub(super) async fn add_alert(
        &self,
        id: RequestId,
        create: v1::CreateAlertRequest,
    ) -> Result<v1::CreateAlertResponse, Status> {
        let name = create.name;
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
        let has_start = name.starts_with(|it: char| it.is_ascii_alphanumeric());
        if !has_start || name.len() > MAX_NAME || !name.chars().all(is_allowed) {
            return Err(invalid(format!(
                "invalid alert name: use up to {MAX_NAME} letters, digits and . _ -, and begin \
                 with a letter or digit"
            )));
        }
        let url: Sensitive = field::part(create.url, "url").map_err(invalid)?;
        let parsed = webhook::parse(&url).map_err(invalid)?;
        let kind = match create.kind {
            Some(kind) => field::word(kind, "kind").map_err(invalid)?,
            None if parsed.host_str().is_some_and(|host| host.contains("ntfy")) => AlertKind::Text,
            None => AlertKind::Json,
        };
        let faults_only = create.faults_only;
        if faults_only && kind == AlertKind::Heartbeat {
            return Err(invalid("a heartbeat sends no problems: leave out --faults-only"));
        }
        let alert = Alert { id, name, kind, faults_only, url, delivery: None, sent: Vec::new() };
        self.change(id, Vec::new(), Change::CreateAlert(Box::new(alert))).await?;
        Ok(v1::CreateAlertResponse {})
    }

    pub(super) async fn alerts(
        &self,
        request: v1::ListAlertsRequest,
    ) -> Result<v1::ListAlertsResponse, Status> {
        let view = self.view(request.stale).await?;
        let redacted =
            |it: &Alert| v1::Alert::from(&Alert { url: Sensitive::default(), ..it.clone() });
        let alerts = view.snapshot.alerts().iter().map(redacted).collect();
        Ok(v1::ListAlertsResponse { alerts, applied_index: view.index(), age_ms: view.age_ms })
    }

    pub(super) async fn drop_alert(
        &self,
        request: RequestId,
        name: String,
    ) -> Result<v1::RemoveAlertResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        if !was_applied(&snapshot, request)? {
            let removal = Change::RemoveAlert(find(&snapshot, &name)?.id);
            self.change(request, Vec::new(), removal).await?;
        }
        Ok(v1::RemoveAlertResponse {})
    }

    pub(super) async fn send_test(
        &self,
        request: v1::TestAlertRequest,
    ) -> Result<v1::TestAlertResponse, Status> {
        let alert = find(&self.view(false).await?.snapshot, &request.name)?;
        if self.core.raft.snapshot().is_drill() {
            return Err(Status::failed_precondition("a drill sends no alert"));
        }
        let message = ["TEST: this address gets the problems of the cluster".to_owned()];
        let result = webhook::send(&alert, &message, &[]).await;
        record_delivery(&self.core, alert.id, &result).await;
        Ok(v1::TestAlertResponse { error: result.err().unwrap_or_default() })
    }
}

fn find(snapshot: &Snapshot, name: &str) -> Result<Alert, Status> {
    let found = snapshot.alerts().iter().find(|it| it.name == name).cloned();
    found.ok_or_else(|| Status::not_found(format!("alert {name} not found: see `swarm alert ls`")))
}
