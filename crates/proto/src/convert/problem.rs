//! Problems.

use swarm_types::forecast::{Forecast, LossEffect, ServiceForecast};
use swarm_types::problem::{Problem, ProblemKind, Severity};

use crate::codec::{mirror, words};

mirror!(Problem {
    key: same,
    kind: word,
    severity: word,
    object: same,
    node: maybe_id,
    stack: same,
    text: same,
    cause: same,
    fault: maybe_fault,
} as { since_ns = since: maybe_time, remedies = advice: remedies });
mirror!(Forecast { voters: same, voters_left: same, services: list });
mirror!(ServiceForecast { name: same, stack: same, effect: word, detail: same, data_loss: same });

words! {
    LossEffect { Stops, FailsOver, Impaired, Degraded, Moves, Unaffected }
    Severity { Fault, Warning }
    ProblemKind {
        Drill, SkippedInDrill, DisruptionBudget, Memory, ExposedPort, OomKill, Recovering,
        ContainerCrashLoop, History,
        NoQuorum, QuorumAtRisk, NodeDown, ManagerUnreachable, Host, Disk, NodeCertificate, NotReady,
        RootCertificate, Clock, ClusterBackup, BackupKey, VolumeUnavailable, Backup, Standby,
        Failover, NoBackup, StaleCopy, ShortOfTasks, CrashLoop, Unhealthy, UpdatePaused,
        DeploymentFailed, JobFailed, JobOverdue, Route, RouteFailing, Certificate, UnusedVolume,
        SecondWriter, NotSaved, Conversion, BackupVerification,
    }
}
