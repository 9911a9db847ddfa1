use super::*;

#[tokio::test]
async fn retry_gets_the_warnings_about_its_spec() {
    let mut world = World::new().await;
    let (control, id, mut web) = (control(&world), world.request(), spec("web", 1));
    web.annotations.as_mut().unwrap().labels.insert("swarm.shedule".to_owned(), "x".to_owned());

    let first = control.create(id, testing::create(web.clone())).await.unwrap();
    let again = control.create(id, testing::create(web)).await.unwrap();

    assert!(first.warnings.concat().contains("swarm.shedule"));
    assert_eq!(first.warnings, again.warnings);
}
