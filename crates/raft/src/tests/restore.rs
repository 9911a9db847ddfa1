//! Stores that are restored from a backup.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_store_has_the_state_in_another_epoch() {
    let old = tempfile::tempdir().unwrap();
    let new = tempfile::tempdir().unwrap();
    let raft = found(options(old.path())).await;
    for number in 0..20 {
        put(&raft, &format!("n{number}"), &[7; 500]).await;
    }
    let state = raft.read(soon()).await.unwrap();
    raft.shutdown().await;

    let restored = Raft::restore(options(new.path()), sealer(), state.clone(), 77).await.unwrap();
    until(restored.leadership(), |it| matches!(it, Leadership::Leader { .. })).await;
    assert_eq!(get(&restored.read(soon()).await.unwrap(), "n0"), Some(vec![7; 500]));
    put(&restored, "later", b"2").await;
    restored.shutdown().await;

    let reopened = reopen(options(new.path())).await;
    let info = reopened.info();
    let now = reopened.read(soon()).await.unwrap();
    assert_eq!((info.epoch, info.members.len(), info.voters.len()), (77, 1, 1), "{info:?}");
    assert!(now.applied() > state.applied(), "{} after {}", now.applied(), state.applied());
    assert_eq!(get(&now, "n19"), Some(vec![7; 500]));
    assert_eq!(get(&now, "later"), Some(b"2".to_vec()));
    let again = Raft::restore(options(new.path()), sealer(), state, 78).await;
    assert!(matches!(again, Err(crate::OpenError::Exists { .. })));
    reopened.shutdown().await;
}
