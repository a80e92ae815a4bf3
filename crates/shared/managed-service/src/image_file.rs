//! An image as a file, in the format of `docker save`.

use std::io::{self, Read, Write};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, ensure};

use crate::engine;
use crate::tool::Tool;

const REPLACED_IMAGES: &str = "standby-runner-replaced";
/// As many as Docker shows.
const DIGITS_OF_AN_ID: usize = 12;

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

/// Like [`load_image`], from a stream. An image that had this name is kept, and its new name is returned.
///
/// # Errors
/// If the stream breaks off, or Docker refuses. The name then still has its earlier image.
pub fn replace_image(name: &str, from: &mut dyn Read) -> anyhow::Result<Option<String>> {
    let docker = Tool::new("docker");
    let kept = keep_image(&docker, name)?;

    let mut command = docker.with(["load", "--quiet"]).command();
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().context("cannot run `docker load`")?;

    let copied = child.stdin.take().map_or(Ok(0), |mut input| io::copy(from, &mut input));
    let status = child.wait()?;
    copied?;
    ensure!(status.success(), "`docker load` has failed, as the runner's log shows");
    Ok(kept)
}

/// Without a name, the next `docker image prune` would delete it.
fn keep_image(docker: &Tool, name: &str) -> anyhow::Result<Option<String>> {
    let Some(image) = engine::images(docker, &[name.to_owned()].into()).remove(name) else { return Ok(None) };

    let digits = image.id.trim_start_matches("sha256:");
    let kept = format!("{REPLACED_IMAGES}:{}", digits.get(..DIGITS_OF_AN_ID).unwrap_or(digits));
    docker.with(["tag", "--", &image.id, &kept]).output()?;
    Ok(Some(kept))
}
