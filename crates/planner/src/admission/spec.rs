//! The steps that look at one submitted spec: sizes, labels to fields, defaults and validation.

use std::collections::BTreeSet;

use swarm_proto::v1;
use swarm_types::labels::{self, Labeled};
use swarm_types::notice::{Notice, Notices};
use swarm_types::spec::network::{ENCRYPTED, MTU, NetworkSpec};
use swarm_types::spec::secret::{ConfigSpec, SecretSpec};
use swarm_types::spec::service::{LoginScope, ServiceSpec};
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::spec::{Annotations, macvlan};
use swarm_types::unsupported::unsupported;
use swarm_types::validate::{Spec, Validated, validate};
use swarm_types::{IdSource, Service, defaults};

use super::refusal::{InvalidRequest, UnsupportedRequest};
use super::{AdmissionContext, Rejection, Submission};
use crate::data::fork::files::{rewrite_service, rewrite_stack};
use crate::data::fork::refusal::ForkRefusal;
use crate::facts::size_error::SizeError;
use crate::facts::size_limits;
use crate::review::effect::is_scaled_down;

/// A kind of spec that deployers submit.
pub trait Submitted: Spec + Labeled + Default {
    /// Checks the bounds of its texts and lists.
    ///
    /// # Errors
    ///
    /// Names the field and its limit.
    fn check_sizes(&self) -> Result<(), SizeError>;

    /// Checks a valid spec for options that this version does not support.
    ///
    /// # Errors
    ///
    /// The options by name.
    fn check_supported(_: &Validated<Self>) -> Result<(), Rejection> {
        Ok(())
    }
}

/// Brings a spec into the form that is stored, and returns warnings. [`admit`](super::admit) begins with
/// this. Secrets and configs have no conflicts, so only [`authorize_write`](super::authorize_write) follows.
///
/// # Errors
///
/// The spec is too large, invalid or not supported.
pub fn admit_spec<S: Submitted>(
    spec: &mut S,
    ids: &mut IdSource,
) -> Result<Vec<String>, Rejection> {
    spec.check_sizes().map_err(InvalidRequest::Size)?;
    let warnings = labels::parse(spec).map_err(InvalidRequest::Spec)?;
    let valid = validate(std::mem::take(spec), ids).map_err(InvalidRequest::Spec)?;
    S::check_supported(&valid)?;
    *spec = valid.into_inner();
    Ok(warnings)
}

/// Completes all specs of a submission, and returns warnings.
pub(super) fn complete(
    cx: AdmissionContext<'_>,
    submission: &mut Submission,
    ids: &mut IdSource,
) -> Result<Vec<String>, Rejection> {
    let mut warnings = rewrite_for_fork(cx, submission).map_err(Rejection::conflict)?.lines();
    let completed = match submission {
        Submission::Deploy(_, DeployOptions { progress_deadline, .. }, _)
        | Submission::RollBackStack(_, _, progress_deadline, _)
            if progress_deadline.is_zero() =>
        {
            Err(Rejection::Invalid(InvalidRequest::ZeroDeadline))
        }
        Submission::CreateService(_, spec) => service(cx, None, spec, ids),
        Submission::UpdateService(id, _, spec) => {
            service(cx, cx.view.service(id).map(AsRef::as_ref), spec, ids)
        }
        Submission::CreateNetwork(_, spec) => admit_spec(spec, ids),
        Submission::Deploy(spec, ..) => stack(cx, spec, ids),
        Submission::RollBackService(..) | Submission::RollBackStack(..) => Ok(Vec::new()),
    };
    warnings.extend(completed?);
    Ok(warnings)
}

fn rewrite_for_fork(
    cx: AdmissionContext<'_>,
    submission: &mut Submission,
) -> Result<Notices, ForkRefusal> {
    match submission {
        Submission::CreateService(_, spec) | Submission::UpdateService(_, _, spec) => {
            rewrite_service(cx.view, spec)
        }
        Submission::Deploy(stack, ..) => rewrite_stack(cx.view, cx.caller, stack, cx.now),
        _ => Ok(Notices::default()),
    }
}

/// Completes a service's spec, and returns warnings. An update keeps the `stored` registry login if it can.
fn service(
    cx: AdmissionContext<'_>,
    stored: Option<&Service>,
    spec: &mut ServiceSpec,
    ids: &mut IdSource,
) -> Result<Vec<String>, Rejection> {
    // Discard any metadata that the client has sent: only a manager's own reading of the image is trusted.
    spec.set_image_metadata(None);
    let Some(stored) = stored.map(|it| &it.spec) else { return admit_spec(spec, ids) };
    labels::drop_times_of_labels(stored, spec);
    // A scale-down skips the checks: defaults and the login may have taken the stored spec over a size limit.
    let mut warnings =
        if is_scaled_down(stored, spec) { Vec::new() } else { admit_spec(spec, ids)? };
    // The stored login may be an admin's, and open every private image of the registry. So a deployer keeps it
    // only for images of the same repository.
    let scope = if cx.caller.is_admin() { LoginScope::Registry } else { LoginScope::Repository };
    spec.keep_credentials(stored, scope);
    if stored.has_login() && !spec.has_login() {
        let warning = "the registry login is dropped, because the image is in another repository: for a \
                       private image, add --with-registry-auth";
        warnings.push(warning.to_owned());
    }
    Ok(warnings)
}

/// Checks a stack's own fields, and completes each of its specs. Each error and warning names its object.
fn stack(
    cx: AdmissionContext<'_>,
    stack: &mut StackSpec,
    ids: &mut IdSource,
) -> Result<Vec<String>, Rejection> {
    let StackSpec {
        name,
        networks,
        secrets,
        configs,
        services,
        inactive_services,
        external_volumes,
        images_from,
        data_from: _,
        fork_routes: _,
        provenance,
    } = stack;
    if name.is_empty() {
        return Err(Rejection::Invalid(InvalidRequest::UnnamedStack));
    }
    if images_from == name {
        return Err(Rejection::Invalid(InvalidRequest::OwnImages));
    }
    if !provenance.is_valid() {
        return Err(Rejection::Invalid(InvalidRequest::Provenance));
    }
    for count in [
        networks.len(),
        secrets.len(),
        configs.len(),
        services.len(),
        inactive_services.len(),
        external_volumes.len(),
    ] {
        size_limits::check_count("", count).map_err(InvalidRequest::LargeStack)?;
    }
    let mut names = BTreeSet::new();
    let mut warnings = Notices::default();
    // Refuses a duplicate. Returns the name for messages, cut short because its size isn't checked yet.
    let mut declare = |kind: &str, annotations: &Annotations| {
        let short_name = format!("{:.255}", annotations.name);
        let object = format!("{kind} {short_name}");
        if names.insert(object.to_ascii_lowercase()) {
            Ok(short_name)
        } else {
            Err(Rejection::Invalid(InvalidRequest::Duplicate { object }))
        }
    };
    // An external network already exists, and only its name counts.
    for network in networks.iter_mut().filter(|network| !network.is_external) {
        let short_name = declare("network", &network.spec.annotations)?;
        warnings.extend(within("network", &short_name, admit_spec(&mut network.spec, ids))?);
    }
    for spec in secrets {
        let short_name = declare("secret", &spec.annotations)?;
        warnings.extend(within("secret", &short_name, admit_spec(spec, ids))?);
    }
    for spec in configs {
        let short_name = declare("config", &spec.annotations)?;
        warnings.extend(within("config", &short_name, admit_spec(spec, ids))?);
    }
    for spec in services.iter_mut().map(|it| &mut it.spec) {
        let short_name = declare("service", &spec.annotations)?;
        let stored = cx.view.service_by_name(&spec.annotations.name).map(AsRef::as_ref);
        warnings.extend(within("service", &short_name, service(cx, stored, spec, ids))?);
        if spec.annotations.stack() != name {
            return Err(Rejection::Invalid(InvalidRequest::NoStackLabel {
                service: spec.annotations.name.to_owned(),
                stack: name.clone(),
            }));
        }
    }
    Ok(warnings.lines())
}

/// Puts the name of an object before its messages.
fn within(
    kind: &str,
    name: &str,
    checked: Result<Vec<String>, Rejection>,
) -> Result<Notices, Rejection> {
    let object = format!("{kind} {name}");
    let notice = |text: &String| Notice::about(name, |name| format!("{kind} {name}: {text}"));
    match checked {
        Ok(warnings) => Ok(warnings.iter().map(notice).collect()),
        Err(Rejection::Unsupported(reason)) => {
            Err(UnsupportedRequest::Within { object, reason: Box::new(reason) }.into())
        }
        Err(other) => Err(InvalidRequest::Within { object, reason: Box::new(other) }.into()),
    }
}

fn not_supported(field: Option<impl Into<String>>) -> Result<(), Rejection> {
    field.map_or(Ok(()), |field| Err(UnsupportedRequest::Field { field: field.into() }.into()))
}

impl Submitted for ServiceSpec {
    fn check_sizes(&self) -> Result<(), SizeError> {
        size_limits::check("swarm.v1.ServiceSpec", &v1::ServiceSpec::from(self))
    }

    fn check_supported(spec: &Validated<Self>) -> Result<(), Rejection> {
        let features = unsupported(spec);
        if features.is_empty() {
            Ok(())
        } else {
            Err(UnsupportedRequest::Features { features }.into())
        }
    }
}

impl Submitted for NetworkSpec {
    fn check_sizes(&self) -> Result<(), SizeError> {
        size_limits::check("swarm.v1.NetworkSpec", &v1::NetworkSpec::from(self))
    }

    fn check_supported(spec: &Validated<Self>) -> Result<(), Rejection> {
        if spec.is_macvlan() {
            macvlan::check(spec).map_err(|why| InvalidRequest::Macvlan { why })?;
        }
        not_supported(unsupported_in_network(spec))
    }
}

/// Validation bounds the data of secrets and configs.
impl Submitted for SecretSpec {
    fn check_sizes(&self) -> Result<(), SizeError> {
        size_limits::check("swarm.v1.SecretSpec", &v1::SecretSpec { data: None, ..self.into() })
    }

    fn check_supported(spec: &Validated<Self>) -> Result<(), Rejection> {
        not_supported(spec.driver.as_ref().map(|_| "Driver"))
    }
}

impl Submitted for ConfigSpec {
    fn check_sizes(&self) -> Result<(), SizeError> {
        size_limits::check(
            "swarm.v1.ConfigSpec",
            &v1::ConfigSpec { data: Vec::new(), ..self.into() },
        )
    }
}

/// The first unsupported field of the spec, by its name in Docker's API.
fn unsupported_in_network(spec: &NetworkSpec) -> Option<String> {
    if spec.driver.name != defaults::NETWORK_DRIVER && !spec.is_macvlan() {
        return Some(format!("Driver {} (use overlay or macvlan)", spec.driver.name));
    }
    let mut options = spec.driver.options.iter();
    if let Some((key, value)) = options.find(|(key, value)| !supports_option(spec, key, value)) {
        // The options of other drivers may hold passwords.
        let value = if key == MTU { value } else { swarm_access::HIDDEN };
        return Some(format!("Options {key}={value}"));
    }
    if spec.ingress && spec.subnets().iter().any(|config| config.subnet.is_ipv6()) {
        return Some("an IPv6 subnet of the ingress network (leave it out)".to_owned());
    }
    if spec.config_from.is_some() {
        return Some("ConfigFrom".to_owned());
    }
    if let Some(ipam) = &spec.ipam {
        if !matches!(ipam.driver.name.as_str(), "" | "default") {
            return Some("IPAM.Driver".to_owned());
        }
        if let Some(key) = ipam.driver.options.keys().next() {
            return Some(format!("IPAM.Options {key} (leave it out)"));
        }
    }
    spec.has_several_subnets().then(|| "several subnets of one IP version".to_owned())
}

fn supports_option(spec: &NetworkSpec, key: &str, value: &str) -> bool {
    match key {
        // 576 bytes is the packet size that every IPv4 host must accept.
        MTU => value.parse::<u16>().is_ok_and(|mtu| mtu >= 576),
        ENCRYPTED => true,
        // `macvlan::check` has seen the other options of such a network.
        _ => spec.is_macvlan(),
    }
}
