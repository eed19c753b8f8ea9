//! `service_registration "TYPE" { ... }`: the node registers its role, so that clients can find the active node.

use crate::consul::{self, ConsulRegistration};
use crate::error::ConfigError;
use crate::section::{ConfigWarnings, Environment, Section};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceRegistration {
    /// Sets labels of the pod in which the server runs.
    Kubernetes {
        /// The pod's namespace; `None` for the namespace of the service account.
        namespace: Option<String>,
        /// The pod's name; `None` for the host name.
        pod_name: Option<String>,
    },
}

pub(crate) fn read(
    top: &Section<'_>,
    env: &Environment<'_>,
    notes: &mut ConfigWarnings,
) -> Result<(Option<ServiceRegistration>, Option<ConsulRegistration>), ConfigError> {
    let Some((label, section)) = Section::last_block(top.labelled_blocks("service_registration")?)? else {
        return Ok((None, None));
    };
    if label.eq_ignore_ascii_case("consul") {
        let read = consul::read(section, env, notes);
        return Ok((None, crate::process::warn(read, "this node is not registered in Consul", notes).flatten()));
    }
    if !label.eq_ignore_ascii_case("kubernetes") {
        notes.warnings.push(
            section
                .block_error("this type is not supported and has no effect; the types are consul and kubernetes")
                .to_string(),
        );
        return Ok((None, None));
    }
    let mut namespace = section.text("namespace")?;
    let mut pod_name = section.text("pod_name")?;
    env.override_value("K8S_NAMESPACE", &mut namespace, |text| Ok(Some(text.to_string())))?;
    env.override_value("K8S_POD_NAME", &mut pod_name, |text| Ok(Some(text.to_string())))?;
    section.finish(notes)?;
    Ok((Some(ServiceRegistration::Kubernetes { namespace, pod_name }), None))
}
