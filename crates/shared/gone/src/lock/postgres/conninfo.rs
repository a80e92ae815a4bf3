//! Reads libpq's two forms of an address into options, and adds those of a service file and the environment.
//!
//! The parser of `tokio-postgres` knows half of the options, no environment, and cannot tell what was left out.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use http_fetch::url::{Parts, decoded, has_keywords};

/// Larger files of services or passwords are a mistake.
const LARGEST_FILE: u64 = 1 << 20;

/// Options by name. The last of one name counts.
pub(super) type Options = BTreeMap<String, String>;

/// The options that have a variable whose name is not `PG` and their own in capitals, without `_`.
const VARIABLES: [(&str, &str); 3] =
    [("dbname", "PGDATABASE"), ("application_name", "PGAPPNAME"), ("connect_timeout", "PGCONNECT_TIMEOUT")];

/// The options that an address states.
pub(super) fn parse(address: &str) -> Result<Options, String> {
    if has_keywords(address) { keywords(address) } else { uri(address) }
}

/// `postgres://[USER[:PASSWORD]@][HOST][:PORT][,...][/DATABASE][?NAME=VALUE&...]`.
fn uri(url: &str) -> Result<Options, String> {
    let parts = Parts::of(url).map_err(|error| error.what)?;
    let (info, servers) = parts.authority.rsplit_once('@').unwrap_or(("", parts.authority));
    let (user, password) = info.split_once(':').unwrap_or((info, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(split_server).unzip();
    let (hosts, ports) = (hosts.join(","), ports.join(","));
    let mut options = Options::new();
    for (name, value) in
        [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", parts.path)]
    {
        if !value.is_empty() {
            options.insert(name.to_owned(), decoded(url, value).map_err(|error| error.what)?);
        }
    }
    for option in parts.options() {
        let (name, value) = match option.map_err(|error| error.what)? {
            // As JDBC writes it.
            ("ssl", value) if value == "true" => ("sslmode", "require".to_owned()),
            option => option,
        };
        options.insert(name.to_owned(), value);
    }
    Ok(options)
}

fn split_server(server: &str) -> (&str, &str) {
    match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, port)) => (host, port.strip_prefix(':').unwrap_or(port)),
        None => server.split_once(':').unwrap_or((server, "")),
    }
}

/// `NAME=VALUE NAME = 'A VALUE' ...`, with backslashes as escapes.
fn keywords(text: &str) -> Result<Options, String> {
    let (mut options, mut rest) = (Options::new(), text.trim_start());
    while !rest.is_empty() {
        let pair = rest.split_once('=').filter(|(name, _)| !name.trim_end().contains(char::is_whitespace));
        let (name, after) = pair.ok_or("expected NAME=VALUE; put a value with spaces in single quotes")?;
        let is_quoted = after.trim_start().starts_with('\'');
        let (mut value, mut signs) = (String::new(), after.trim_start()[usize::from(is_quoted)..].chars());
        loop {
            match signs.next() {
                Some('\\') => value.extend(signs.next()),
                Some('\'') if is_quoted => break,
                Some(sign) if is_quoted || !sign.is_whitespace() => value.push(sign),
                None if is_quoted => return Err("a quote is not closed".to_owned()),
                _ => break,
            }
        }
        options.insert(name.trim_end().to_owned(), value);
        rest = signs.as_str().trim_start();
    }
    Ok(options)
}

/// What the service file and the environment say about the options with these `names`.
pub(super) fn defaults<'a>(given: &Options, names: impl Iterator<Item = &'a str>) -> Result<Options, String> {
    let mut defaults: Options =
        names.filter_map(|name| Some((name.to_owned(), variable(&variable_of(name))?))).collect();
    if let Some(service) = given.get("service").or(defaults.get("service")).cloned() {
        defaults.extend(of_service(&service)?);
    }
    Ok(defaults)
}

pub(super) fn variable_of(option: &str) -> String {
    match VARIABLES.iter().find(|(known, _)| *known == option) {
        Some((_, variable)) => (*variable).to_owned(),
        None => format!("PG{}", option.replace('_', "").to_uppercase()),
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// A file in the home directory, if it exists.
pub(super) fn at_home(name: &str) -> Option<PathBuf> {
    std::env::home_dir().map(|home| home.join(name)).filter(|path| path.exists())
}

pub(super) fn read(path: &Path) -> Result<String, String> {
    text_file::read(path, LARGEST_FILE).map_err(|error| error.to_string())
}

fn of_service(service: &str) -> Result<Options, String> {
    let own = variable("PGSERVICEFILE").map(PathBuf::from).or_else(|| at_home(".pg_service.conf"));
    let folder = variable("PGSYSCONFDIR").unwrap_or_else(|| "/etc/postgresql-common".to_owned());
    let of_system = Some(Path::new(&folder).join("pg_service.conf")).filter(|path| path.exists());
    for path in own.into_iter().chain(of_system) {
        let (text, title) = (read(&path)?, format!("[{service}]"));
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        // As in libpq, the rest of a title's line is ignored.
        if lines.any(|line| line.starts_with(&title)) {
            let pairs = lines.take_while(|line| !line.starts_with('[')).map(|line| line.split_once('='));
            let mut pairs: Vec<_> = pairs
                .collect::<Option<_>>()
                .ok_or_else(|| format!("a line of {title} in {} is not NAME=VALUE", path.display()))?;
            // Here the first of one name counts.
            pairs.reverse();
            return Ok(pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
        }
    }
    Err(format!(
        "the service {service:?} is not in ~/.pg_service.conf, PGSERVICEFILE or {folder}/pg_service.conf"
    ))
}

/// The password in the text of a `.pgpass` for a host, port, database and user.
pub(super) fn password_in(text: &str, wanted: [&str; 4]) -> Option<String> {
    let of_line = |line: &str| {
        let (mut fields, mut signs) = (vec![String::new()], line.chars());
        while let Some(sign) = signs.next() {
            match sign {
                ':' => fields.push(String::new()),
                '\\' => fields.last_mut()?.push(signs.next().unwrap_or(sign)),
                _ => fields.last_mut()?.push(sign),
            }
        }
        let matches = fields.iter().zip(wanted).all(|(field, wanted)| field == "*" || field == wanted);
        fields.into_iter().nth(4).filter(|_| matches)
    };
    text.lines().filter(|line| !line.starts_with('#')).find_map(of_line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_give_the_same_options() {
        let uri = parse("postgresql://a%20b:it's%5C@[::1]:7,%2Ftmp/d?ssl=true").unwrap();
        let words =
            r" user = 'a b' password=it\'s\\ host=::1,/tmp port=7, dbname=x dbname='d' sslmode=require ";
        assert_eq!(parse(words), Ok(uri));
        assert_eq!(parse("postgres://"), Ok(Options::new()));
        assert!(parse("password=a b").is_err() && parse("user='a").is_err());
    }

    #[test]
    fn the_first_line_that_matches_has_the_password() {
        let text = "# a:1:d:u:no\r\nb:*:*:*:other\r\n\\:\\:1:1:*:u:p\\:w\\\\\r\n*:*:*:*:late";
        assert_eq!(password_in(text, ["::1", "1", "d", "u"]).as_deref(), Some("p:w\\"));
        assert_eq!(password_in("*:*:*:other:p\n*:*", ["h", "1", "d", "u"]), None);
    }
}
