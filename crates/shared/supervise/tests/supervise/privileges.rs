//! The child's user and capabilities. Only root can run these tests.

use std::process::Command;

use supervise::User;

use crate::support::{Test, end, exe, far, run, shell};

const NO_CAPABILITIES: &str = "CapPrm:\t0000000000000000";

pub(crate) fn tests() -> Vec<Test> {
    vec![("the_child_has_its_user_and_no_capabilities", dropped)]
}

/// A runner whose child prints its privileges.
pub(crate) fn play() {
    let spec = shell("echo $HOME $USER $LOGNAME; cat /proc/$$/status; exec setpriv --dump");
    let spec = match std::env::args().nth(2) {
        Some(user) => spec.user(User::find(&user).unwrap()),
        None => spec.without_ambient_capabilities(),
    };
    run(async {
        end(&spec.spawn(far()).await.unwrap()).await;
    });
}

/// The output of [`play`], as root or as another user with these ambient capabilities.
fn output(ambient: Option<&str>, user: Option<&str>) -> String {
    let mut command = Command::new("setpriv");
    if let Some(ambient) = ambient {
        // The last one lets that user reach the test program.
        let all = format!("{ambient},+dac_override");
        command.args([
            "--reuid=54321",
            "--regid=54321",
            "--groups=7",
            "--inh-caps",
            &all,
            "--ambient-caps",
            &all,
        ]);
    }
    let output = command.arg(exe()).arg("role:privileged").args(user).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

fn dropped() {
    testkit::needs::root();
    let enough = Some("+setuid,+setgid,+kill");
    for ambient in [None, enough] {
        let text = output(ambient, Some("54322:9"));
        for part in [
            "/ 54322 54322",
            "Uid:\t54322\t54322\t54322",
            "Gid:\t9\t9\t9",
            "Groups:\t9 \n",
            "signal: KILL",
            NO_CAPABILITIES,
        ] {
            assert!(text.contains(part), "no {part:?} in {text}");
        }
    }
    for text in [output(enough, None), output(None, Some("root")), output(Some("+chown"), Some("54321"))] {
        assert!(text.contains(NO_CAPABILITIES) && text.contains("signal: KILL"), "{text}");
    }
    let unkillable = output(Some("+setuid,+setgid"), Some("54322"));
    assert!(unkillable.contains("Privileges"), "{unkillable}");
}
