//! Template filters that escape an attribute as a single value of the file's format. Pure.
//!
//! Attributes are untrusted: anyone who can register an instance chooses them. An attribute must not break
//! out of its value, and must not make the whole file invalid, so characters that a format cannot hold are
//! dropped.

use minijinja::Environment;
use minijinja::value::Value;

use super::keyrouter;

/// Registers the filters alongside the built-in ones.
pub fn add(environment: &mut Environment<'_>) {
    environment.add_filter("nginx", |text: &Value| nginx(&text.to_string()));
    environment.add_filter("haproxy", |text: &Value| haproxy(&text.to_string()));
    environment.add_filter("shell", |text: &Value| shell(&text.to_string()));
    environment.add_filter("toml", |text: &Value| keyrouter::quoted(&text.to_string()));
    environment.add_filter("word", |text: &Value| word(&text.to_string()));
    environment.add_filter("weight", |text: &Value, most: u32| weight(&text.to_string(), most));
}

/// Double-quotes the text. Drops `$`, which starts a variable and cannot be escaped.
fn nginx(text: &str) -> String {
    let kept = text.chars().filter(|c| *c != '$' && !c.is_control());
    quoted(kept, "\\\"")
}

/// Single-quotes the text; inside, only single quotes are special.
fn haproxy(text: &str) -> String {
    let kept: String = text.chars().filter(|c| !c.is_control()).collect();
    format!("'{}'", kept.replace('\'', r"'\''"))
}

/// Double-quotes the text for shells, systemd's `EnvironmentFile` and `.env` readers.
fn shell(text: &str) -> String {
    quoted(text.chars().filter(|c| !c.is_control()), "\\\"$`")
}

fn quoted(text: impl Iterator<Item = char>, escaped: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text {
        if escaped.contains(c) {
            quoted.push('\\');
        }
        quoted.push(c);
    }
    quoted.push('"');
    quoted
}

/// Turns the text into a name that never needs quotes.
fn word(text: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || "-_.:".contains(c) { c } else { '_' };
    text.chars().map(plain).collect()
}

/// Converts a weight to an integer from 1 to `most`; anything invalid becomes 1. 0 stays 0 and means drained.
fn weight(text: &str, most: u32) -> u32 {
    match text.trim().parse::<f64>() {
        Ok(0.0) => 0,
        // The cast saturates.
        Ok(number) if number > 0.0 => (number.round() as u32).min(most).max(1),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_cannot_leave_its_quotes() {
        let evil = "a\";\n server 'b' $c `d` \\";
        assert_eq!(nginx(evil), r#""a\"; server 'b' c `d` \\""#);
        assert_eq!(haproxy(evil), r#"'a"; server '\''b'\'' $c `d` \'"#);
        assert_eq!(shell(evil), r#""a\"; server 'b' \$c \`d\` \\""#);
        assert_eq!(word("web 1/ä:80"), "web_1__:80");
    }

    #[test]
    fn a_weight_is_a_number_within_its_bounds() {
        let mut environment = Environment::new();
        add(&mut environment);
        for (text, number) in [
            ("'7'", "7"),
            ("'0'", "0"),
            ("0", "0"),
            ("'0.2'", "1"),
            ("'2.6'", "3"),
            ("'1;\n server'", "1"),
            ("'-3'", "1"),
            ("'nan'", "1"),
            ("900", "256"),
            ("'1e99'", "256"),
        ] {
            let expression = format!("{text} | weight(256)");
            let compiled = environment.compile_expression(&expression).expect("an expression");
            assert_eq!(compiled.eval(()).expect("a number").to_string(), number, "{text}");
        }
    }
}
