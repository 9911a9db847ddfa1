//! Alerts: create, list, remove, test.

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::Sensitive;
use swarm_types::object::alert::{Alert, AlertKind};

use crate::retry::{call, read};
use crate::services::{answer, request_id};
use crate::{Answer, CALL_DEADLINE, Client, ClientError, Consistency};

impl Client {
    /// Creates an alert. Without a kind, the managers choose one by the address.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the name or the address is invalid, or the name is in use.
    pub fn create_alert<'a>(
        &'a self,
        name: &'a str,
        kind: Option<AlertKind>,
        faults_only: bool,
        url: &'a Sensitive,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = v1::CreateAlertRequest {
                request_id: request_id(),
                name: name.to_owned(),
                kind: kind.map(field::put_word),
                faults_only,
                url: Some(url.into()),
            };
            call!(self.control().create_alert(request))?;
            Ok(())
        })
    }

    /// All alerts by name, without their addresses.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless `consistency` allows a stale answer.
    pub fn alerts(
        &self,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<Answer<Vec<Alert>>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListAlertsRequest { stale: consistency == Consistency::Stale };
            let listed = read!(self.control().list_alerts(request))?;
            let alerts: Result<Vec<Alert>, _> =
                listed.alerts.into_iter().map(Alert::try_from).collect();
            let value = alerts.map_err(|error| self.unreadable(error))?;
            Ok(answer(value, listed.applied_index, listed.age_ms))
        })
    }

    /// Removes an alert.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if it does not exist.
    pub fn remove_alert<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request =
                v1::RemoveAlertRequest { request_id: request_id(), name: name.to_owned() };
            call!(self.control().remove_alert(request))?;
            Ok(())
        })
    }

    /// Lets the manager send one message. Returns why the receiver did not take it; `None` if it did.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the alert does not exist.
    pub fn test_alert<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, ClientError>> {
        Box::pin(async move {
            let mut control = self.control();
            let request = v1::TestAlertRequest { name: name.to_owned() };
            let error = self.call_once(control.test_alert(request), CALL_DEADLINE).await?.error;
            Ok(Some(error).filter(|error| !error.is_empty()))
        })
    }
}
