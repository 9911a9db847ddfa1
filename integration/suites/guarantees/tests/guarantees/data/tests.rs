use guarantees::Release;

use super::*;
use crate::project::Project;
use crate::script::Step;

/// Judges a history of volume `s_v`. A step is a command with its exit code, or the start of a
/// witness with what it finds. Each witness acknowledges 5 rows, and one more after each command.
fn verdict(history: &[&str]) -> &'static str {
    let mut witnesses = Vec::<Witness>::new();
    let mut events = Vec::new();
    for step in history {
        if let Some((line, result)) = step.split_once(" -> ") {
            let command = Step::parse(line).command().unwrap().clone();
            let mut event = Event::begin(&command, &Project::new("s"), witnesses.clone());
            if result.contains("staging") {
                event.before[0].found.as_mut().unwrap().rows.insert(99, 5);
            }
            event.code = result[..1].parse().ok();
            event.is_refused = result.starts_with('1');
            event.output = result.into();
            events.push(event);
            witnesses.last_mut().unwrap().acknowledged += 1;
            continue;
        }
        let release = Release {
            stack: "s".into(),
            service: "db".into(),
            store: "s_v".into(),
            image: 1,
            ..Release::default()
        };
        let mut witness = Witness::new(release, [0; 4].into(), &witnesses);
        let rows = step.split(' ').filter_map(|it| it.parse().ok()).enumerate().collect();
        let image = 1 + u32::from(step.contains("newer"));
        witness.found = Some(Found { rows, image, ..Found::default() });
        witness.acknowledged = 5;
        witnesses.push(witness);
    }
    check(&witnesses, &events, &[]).err().map_or("holds", |it| it.check)
}

#[test]
fn only_an_order_or_a_warning_excuses_a_finding() {
    let backup = "swarm volume backup s_v -> 0";
    let restore = "swarm volume restore s_v -> 0";
    let upgrade = "swarm service update --image witness:2 s_db -> 0";
    let cases: [(&[&str], &str); 12] = [
        (&["finds 5"], "holds"),
        (&["finds 4"], "G1/rows-lost"),
        (&["finds 5 0 1"], "G3/foreign-rows"),
        (&["swarm volume reset s_v -> 0", "finds", "finds 0 5"], "holds"),
        (&["swarm volume reset s_v -> 0", "finds", "finds"], "G1/rows-lost"),
        (&["swarm volume reset s_v -> 1", "finds"], "G1/rows-lost"),
        (&["swarm volume reset s_other -> 0", "finds"], "G1/rows-lost"),
        (&[backup, restore, "finds 5"], "holds"),
        (&["swarm volume backup s_v -> 0 with rows of staging", restore, "finds 5"], "holds"),
        (&[backup, restore, "finds 4"], "G3/backup-incomplete"),
        (&[upgrade, "finds 6 newer"], "G2/older-image"),
        (&[upgrade, "swarm service rollback s_db -> 0", "finds 7 newer"], "holds"),
    ];

    for (history, expected) in cases {
        assert_eq!(verdict(&[&["finds"], history].concat()), expected, "{history:?}");
    }
}

#[test]
fn automatic_failover_excuses_only_the_last_rows_of_an_ended_writer() {
    let add = "add swarm.volume.auto-failover=60s";
    let remove = "rm swarm.volume.auto-failover";
    // The first witness has 3 rows at 10 s, and 9 at 100 s.
    for (label, host, start, rows, expected) in [
        (add, 2, 110, 3, "holds"),
        (add, 2, 110, 2, "G1/rows-lost"),
        (add, 2, 90, 3, "G2/second-writer"),
        (add, 1, 110, 3, "G1/rows-lost"),
        (remove, 2, 110, 3, "G1/rows-lost"),
    ] {
        let events = [add, label].map(|it| {
            let step = Step::parse(&format!("swarm volume update --label-{it} s_v"));
            Event::begin(step.command().unwrap(), &Project::new("s"), Vec::new())
        });
        let at = |seconds| events[1].start + std::time::Duration::from_secs(seconds);
        let found = |rows| Some(Found { rows, ..Found::default() });
        let release = Release { store: "s_v".into(), ..Release::default() };
        let mut old = Witness::new(release.clone(), [1_u8; 4].into(), &[]);
        old.found = found(Rows::new());
        old.acknowledged = 9;
        old.samples = vec![(at(10), 3), (at(100), 9)];
        old.last_served = Some(at(100));
        let mut new = Witness::new(release, [1_u8, 1, 1, host].into(), std::slice::from_ref(&old));
        new.started = at(start);
        new.found = found([(0, rows)].into());

        let verdict = check(&[old, new], &events, &[]).err().map_or("holds", |it| it.check);

        assert_eq!(verdict, expected, "{label} {host} {start} {rows}");
    }
}
