//! Other people's tests of file systems.

use crate::rig::{Primary, shell};

fn passes(script: &str) {
    let primary = Primary::new();
    primary.mirrored(|| shell(&primary.at, script));
}

#[test]
fn fio_reads_what_it_wrote() {
    passes(
        "fio --verify=crc32c --verify_fatal=1 --rw=randwrite --size=4m --bsrange=4k-64k --end_fsync=1 \
         --name=plain --numjobs=2 --name=mapped --ioengine=mmap --name=direct --direct=1",
    );
}

#[test]
fn stress_ng_finds_nothing() {
    let stressors = "access chmod chown copy-file dentry dir fallocate fcntl filename flock fpunch hdd link \
                     lockf rename seek symlink utime xattr";
    let flags: Vec<_> = stressors.split(' ').map(|name| format!("--{name} 1")).collect();
    passes(&format!(
        "stress-ng --verify --timeout 2 --temp-path . --hdd-bytes 4m --fallocate-bytes 4m --seek-size 4m {}",
        flags.join(" ")
    ));
}
