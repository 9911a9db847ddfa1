//! Faults. No drawn code is a known one, so each typed fault keeps all that was drawn. A known
//! fault would replace its text with the one that its code and details give.

use swarm_types::fault::*;

use super::{Choices, Draw, fields};

fields! {
    Fault { code, details, text, advice, output, cause }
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
