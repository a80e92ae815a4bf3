//! The command that candidates run in these tests: this test executable, with its role set in the
//! environment.

/// The command line that starts it.
pub(crate) fn words() -> Vec<String> {
    let exe = std::env::current_exe().unwrap().to_str().unwrap().to_owned();
    [exe.as_str(), "--exact", "role::child", "--nocapture"].map(str::to_owned).to_vec()
}

/// Does nothing in a normal test run.
#[test]
fn child() {
    if std::env::var_os(testkit::beats::FOLDER).is_some() {
        testkit::beats::beat(&std::env::var("RECEPTION_TOKEN").unwrap_or_default());
    }
}
