use std::collections::BTreeSet;
use std::time::Duration;

use testkit::TempDir;

use super::*;

/// Makes a place that no process has ever locked, and whose wrapper has responded to a write so long ago.
fn used_place(volume: &Path, name: &str, holder: &str, seconds_ago: u64) -> PathBuf {
    let place = volume.canonicalize().unwrap().join(name);
    let own_files = place.join(DATA).join(OWN);
    fs::create_dir_all(&own_files).unwrap();
    fs::write(place.join(HOLDER), holder).unwrap();

    let progress = File::create(own_files.join(PROGRESS)).unwrap();
    progress.set_modified(SystemTime::now() - Duration::from_secs(seconds_ago)).unwrap();
    place
}

#[test]
fn replicas_that_start_together_get_a_place_each() {
    let volume = TempDir::new();
    let volume: &Path = &volume;

    let claims: Vec<Claim> = std::thread::scope(|scope| {
        let start = |number| scope.spawn(move || Claim::take(volume, &format!("host-{number}")).unwrap());
        let replicas: Vec<_> = (0..16).map(start).collect();
        replicas.into_iter().map(|replica| replica.join().unwrap()).collect()
    });

    let directories: BTreeSet<PathBuf> = claims.iter().map(Claim::data).collect();
    assert_eq!(directories.len(), 16);
    assert!(directories.iter().all(|directory| directory.is_dir()));
}

#[test]
fn a_container_gets_its_own_place_back_and_a_new_one_that_which_was_used_last() {
    let volume = TempDir::new();
    let scaled_away = used_place(&volume, "a", "gone", 900);
    let own = used_place(&volume, "b", "restarted", 60);
    let recent = used_place(&volume, "c", "replaced", 5);

    let claims = ["restarted", "new", "newer"].map(|host| Claim::take(&volume, host).unwrap());

    assert_eq!(claims.each_ref().map(|claim| &claim.place), [&own, &recent, &scaled_away]);
    assert_eq!(fs::read_to_string(recent.join(HOLDER)).unwrap(), "new");
}

#[test]
fn a_volume_with_the_data_of_a_single_copy_is_refused_until_that_is_moved() {
    let volume = TempDir::new();
    fs::create_dir(volume.join("lost+found")).unwrap();
    volume.write("app.db", "rows");

    let refusal = format!("{:#}", Claim::take(&volume, "host").unwrap_err());
    assert!(refusal.contains("app.db is not the directory of a copy"), "{refusal}");
    assert!(refusal.ends_with("first/data"), "{refusal}");

    fs::create_dir_all(volume.join("first/data")).unwrap();
    fs::rename(volume.join("app.db"), volume.join("first/data/app.db")).unwrap();
    assert!(Claim::take(&volume, "host").unwrap().data().join("app.db").exists());
}

#[test]
fn a_directory_of_the_stack_of_0_6_keeps_its_values_and_its_id() {
    let volume = TempDir::new();
    let values = "{\"put\":\"greeting\",\"value\":\"hello\"}\n";
    fs::create_dir(volume.join("Xq3rT9")).unwrap();
    volume.write("Xq3rT9/values", values);
    volume.write("Xq3rT9/id", "web-5f0c41d2a97e\n");

    let claim = Claim::take(&volume, "host").unwrap();

    assert_eq!(fs::read_to_string(claim.data().join("values")).unwrap(), values);
    assert_eq!(fs::read_to_string(claim.id_file()).unwrap(), "web-5f0c41d2a97e\n");
    assert_eq!(claim.data().read_dir().unwrap().count(), 1);
}

#[test]
fn the_link_replaces_a_link_or_an_empty_directory_and_nothing_else() {
    let volume = TempDir::new();
    let container = TempDir::new();
    let first = Claim::take(&volume, "one").unwrap();
    let second = Claim::take(&volume, "two").unwrap();

    fs::create_dir(container.join("data")).unwrap();
    first.link_from(&container.join("data")).unwrap();
    second.link_from(&container.join("data/")).unwrap();
    assert_eq!(container.join("data").read_link().unwrap(), second.data());
    assert!(first.data().is_dir());

    fs::create_dir(container.join("seeded")).unwrap();
    let seed = container.write("seeded/app.db", "rows");
    assert!(first.link_from(&container.join("seeded")).is_err());
    assert!(first.link_from(&seed).is_err());
    assert_eq!(fs::read_to_string(seed).unwrap(), "rows");
}
