//! Faults. Decoding never fails, because a reader must be able to print a fault that it doesn't know.

use swarm_types::fault::Fault;

use crate::v1;

impl From<&Fault> for v1::Fault {
    fn from(fault: &Fault) -> Self {
        Self {
            code: fault.code.clone(),
            details: fault.details.clone(),
            text: fault.text.clone(),
            advice: fault.advice.clone(),
            output: fault.output.clone(),
            cause: fault.cause.as_deref().map(|cause| Box::new(cause.into())),
        }
    }
}

impl From<v1::Fault> for Fault {
    fn from(fault: v1::Fault) -> Self {
        Self {
            code: fault.code,
            details: fault.details,
            text: fault.text,
            advice: fault.advice,
            output: fault.output,
            cause: fault.cause.map(|cause| Box::new(Self::from(*cause))),
        }
    }
}
