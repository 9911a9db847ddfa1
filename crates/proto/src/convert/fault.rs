//! Faults. Decoding never fails, because a reader must be able to print a fault that it doesn't know.

use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::fault::Fault;

use crate::codec::{Word, words};
use crate::v1;

words! {
    Loss { Nothing, Protection, OldData, RecentWrites, VolumeData, NodeData }
}

impl From<&Remedy> for v1::Remedy {
    fn from(remedy: &Remedy) -> Self {
        Self {
            action: remedy.action.clone(),
            loss: remedy.loss.number(),
            cost: remedy.cost.clone(),
        }
    }
}

impl From<v1::Remedy> for Remedy {
    fn from(remedy: v1::Remedy) -> Self {
        // A loss that this version doesn't know must not lead the advice.
        let loss = Loss::from_number(remedy.loss).unwrap_or(Loss::NodeData);
        Self { action: remedy.action, loss, cost: remedy.cost }
    }
}

impl From<&Fault> for v1::Fault {
    fn from(fault: &Fault) -> Self {
        let from_line = Advice::from(fault.advice.as_str());
        let is_plain = fault.advice == from_line;
        let remedies = if is_plain { &[] } else { fault.advice.remedies() };
        Self {
            code: fault.code.clone(),
            details: fault.details.clone(),
            text: fault.text.clone(),
            advice: fault.advice.to_string(),
            remedies: remedies.iter().map(v1::Remedy::from).collect(),
            output: fault.output.clone(),
            cause: fault.cause.as_deref().map(|cause| Box::new(cause.into())),
        }
    }
}

impl From<v1::Fault> for Fault {
    fn from(fault: v1::Fault) -> Self {
        let advice = if fault.remedies.is_empty() {
            Advice::from(fault.advice)
        } else {
            Advice::of(fault.remedies.into_iter().map(Remedy::from))
        };
        Self {
            code: fault.code,
            details: fault.details,
            text: fault.text,
            advice,
            output: fault.output,
            cause: fault.cause.map(|cause| Box::new(Self::from(*cause))),
        }
    }
}
