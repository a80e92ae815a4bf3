//! An image as a file, in the format of `docker save`.

use std::io::{self, Write};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, ensure};

use crate::engine;
use crate::tool::Tool;

/// Writes the image that has this name and fingerprint. It blocks.
///
/// # Errors
/// Also if the name has been given to another image meanwhile.
pub fn save_image(name: &str, fingerprint: &str, to: &mut dyn Write) -> anyhow::Result<()> {
    let docker = Tool::new("docker");
    let mut command = docker.with(["save", "--", name]).command();
    let mut child =
        command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().context("cannot run `docker save`")?;

    // If the copy fails, the pipe is closed, and that ends the child.
    let copied = child.stdout.take().map_or(Ok(0), |mut output| io::copy(&mut output, to));
    let status = child.wait()?;
    copied?;
    ensure!(status.success(), "`docker save` has failed, as the runner's log shows");

    let present = engine::images(&docker, &[name.to_owned()].into()).remove(name);
    ensure!(present.is_some_and(|image| image.fingerprint() == fingerprint), "it has just changed");
    Ok(())
}

/// Gives this machine's engine the image in this file, under the name that it had. It blocks.
///
/// # Errors
/// If Docker refuses.
pub fn load_image(file: &Path) -> anyhow::Result<()> {
    Tool::new("docker").with(["load", "--input", &file.to_string_lossy()]).output_without_timeout().map(drop)
}
