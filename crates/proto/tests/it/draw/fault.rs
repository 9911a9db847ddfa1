//! Faults. No drawn code is a known one, so each typed fault keeps all that was drawn. A known
//! fault would replace its text with the one that its code and details give.

use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::fault::*;

use super::{Choices, Draw, cases, fields};

fields! {
    Fault { code, details, text, advice, output, cause }
    Remedy { action, loss, cost }
}

cases! {
    Loss [
        |_| Loss::Nothing,
        |_| Loss::Protection,
        |_| Loss::OldData,
        |_| Loss::RecentWrites,
        |_| Loss::VolumeData,
        |_| Loss::NodeData,
    ]
}

impl Draw for Advice {
    fn draw(from: &mut Choices) -> Self {
        Self::of(from.draw::<Vec<Remedy>>())
    }
}

macro_rules! typed {
    ($($name:ident)*) => {$(
        impl Draw for $name {
            fn draw(from: &mut Choices) -> Self {
                from.draw::<Fault>().into()
            }
        }
    )*};
}

typed! {
    CertificateFault ClusterBackupFault CopyFault HostFault NodeFault OperationFault OperationWarning
    RolloutFault TaskFault TaskWarning
}
