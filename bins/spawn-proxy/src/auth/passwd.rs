//! `passwd NAME`: prints an entry for the users file.

use std::io::{BufRead, IsTerminal, Write};

use anyhow::Context;
use argon2::Params;
use daemon::Failure;
use zeroize::Zeroizing;

use super::users::{LONGEST_PASSWORD, check_name, hash};

/// Minimum password length, in characters.
const SHORTEST: usize = 8;

/// Asks for a password, twice if stdin is a terminal, and prints the entry.
///
/// # Errors
/// If the name or the password is invalid, the two passwords differ, or stdin or stdout fails.
pub fn run(name: &str, params: &Params, to: &mut impl Write) -> anyhow::Result<()> {
    check_name(name).map_err(Failure::usage)?;
    let stdin = std::io::stdin();
    let password = if stdin.is_terminal() { typed(name)? } else { piped(stdin.lock())? };
    let entry = entry(name, &password, params)?;
    to.write_all(entry.as_bytes()).and_then(|()| to.flush()).context("writing to standard output")
}

fn entry(name: &str, password: &str, params: &Params) -> anyhow::Result<String> {
    if password.chars().count() < SHORTEST {
        return Err(Failure::running(format!("the password must have at least {SHORTEST} characters")).into());
    }
    if password.len() > LONGEST_PASSWORD {
        return Err(
            Failure::running(format!("the password must have at most {LONGEST_PASSWORD} bytes")).into()
        );
    }
    let hash = hash(password, params).map_err(Failure::running)?;
    let name = toml::Value::String(name.to_owned());
    Ok(format!("[[users]]\nname = {name}\npassword-hash = \"{hash}\"\n"))
}

fn typed(name: &str) -> anyhow::Result<Zeroizing<String>> {
    let ask = |prompt: String| {
        rpassword::prompt_password(prompt)
            .map(Zeroizing::new)
            .context("asking for the password on the terminal")
    };
    let password = ask(format!("Password for {name}: "))?;
    if password != ask("Retype password: ".to_owned())? {
        return Err(Failure::running("the two passwords differ; nothing was printed").into());
    }
    Ok(password)
}

/// Reads the password from the first line.
fn piped(from: impl BufRead) -> anyhow::Result<Zeroizing<String>> {
    let mut line = Zeroizing::new(String::new());
    // Reads one byte more than is allowed, plus the line ending, so that a longer password is rejected, not
    // truncated.
    from.take(LONGEST_PASSWORD as u64 + 3).read_line(&mut line).context("reading the password from stdin")?;
    let password =
        line.strip_suffix('\n').map_or(line.as_str(), |line| line.strip_suffix('\r').unwrap_or(line));
    Ok(Zeroizing::new(password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::super::users::Users;
    use super::*;

    #[test]
    fn what_is_printed_lets_its_user_in() {
        let params = Params::new(8, 1, 1, None).unwrap();
        let password = piped(&b"correct horse\r\nsecond line\n"[..]).unwrap();
        let name = "o'brien \"the\" \\ first";
        let users = Users::parse(&entry(name, &password, &params).unwrap()).unwrap();
        assert!(users.check(name, "correct horse").is_some() && users.check(name, "correct").is_none());
    }

    #[test]
    fn short_and_long_passwords_are_refused() {
        let params = Params::new(8, 1, 1, None).unwrap();
        for bad in ["", "1234567", &"x".repeat(LONGEST_PASSWORD + 1)] {
            let password = piped(bad.as_bytes()).unwrap();
            assert!(entry("a", &password, &params).is_err(), "{}", bad.len());
        }
        assert!(entry("a", &"x".repeat(LONGEST_PASSWORD), &params).is_ok());
    }
}
