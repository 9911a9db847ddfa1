use super::*;

/// A message with these fields of bytes.
fn message(parts: &[(u32, &[u8])]) -> Vec<u8> {
    let mut fields = Fields::default();
    for (number, value) in parts {
        fields.add(*number, *value);
    }
    fields.encode().to_vec()
}

/// The message in today's format, which a second migration must leave alone.
fn converted<M: Message + Name + Default>(old: &[u8]) -> M {
    let new: M = decode(old).unwrap();
    assert_eq!(migrated(M::NAME, &new.encode_to_vec(), MAX_DEPTH), None);
    new
}

#[test]
fn sentence_becomes_a_fault_whatever_it_begins_with() {
    for text in ["non-zero exit (1)", "2 tasks have no node", "\"web\" is gone", "\nlate", "*"] {
        let status: v1::TaskStatus = converted(&message(&[(4, text.as_bytes()), (9, b"slow")]));

        assert_eq!(status.fault.unwrap().text, text);
        assert_eq!(status.warnings[0].text, "slow");
    }
}

#[test]
fn exposed_ports_stay_unless_the_image_may_have_a_volume() {
    let status = |port: u8| converted::<v1::ContainerStatus>(&message(&[(6, &[port])]));
    let postgres = message(&[(6, &[0xb8, 0x2a])]);

    assert_eq!(status(80).image.unwrap().ports, [80]);
    assert_eq!(converted::<v1::ContainerStatus>(&postgres).image, None);
}

#[test]
fn map_of_volume_labels_becomes_annotations_with_their_fields() {
    let label = message(&[(1, b"swarm.volume.shared"), (2, b"true")]);

    let change: v1::SetVolumeLabels = converted(&message(&[(2, &label)]));

    let annotations = change.annotations.unwrap();
    assert_eq!(annotations.labels["swarm.volume.shared"], "true");
    assert!(annotations.fields.unwrap().policy.unwrap().is_shared);
}

#[test]
fn standby_round_leaves_the_place_of_operations() {
    for (kind, is_round) in [(v1::OperationKind::Standby, true), (v1::OperationKind::Move, false)] {
        let operation = v1::Operation { kind: kind.into(), ..Default::default() }.encode_to_vec();

        let activity: v1::VolumeActivity = converted(&message(&[(1, &operation)]));

        assert_eq!(
            (activity.standby_round.is_some(), activity.operation.is_some()),
            (is_round, !is_round)
        );
    }
}

#[test]
fn only_an_entry_of_an_old_level_loses_its_hash() {
    for (level, has_check) in [(LAST_LEVEL, false), (LAST_LEVEL + 1, true)] {
        let check = Some(v1::HashCheck { index: 1, hash: vec![7; 32] });
        let stored = v1::Entry { level, check, ..Default::default() }.encode_to_vec();

        assert_eq!(v1::Entry::decode(&entry(stored)[..]).unwrap().check.is_some(), has_check);
    }
}

#[test]
fn field_of_a_newer_version_stays_for_the_decoder_to_refuse() {
    let stored = message(&[(4, b"a sentence"), (999, b"new")]);

    let new = migrated("TaskStatus", &stored, MAX_DEPTH).unwrap();

    assert!(Fields::of(&new).unwrap().get(999).is_some());
}
