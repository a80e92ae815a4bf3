use std::io::Read;

use super::*;

fn ask(method: &Method, path: &str, pairs: &[(HeaderName, &str)]) -> Option<Response<Bytes>> {
    let headers = pairs.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect();
    respond(method, path, &headers)
}

#[test]
fn the_page_is_at_the_root_whatever_is_accepted() {
    for accept in ["text/html,*/*;q=0.8", "*/*", "application/json"] {
        let page = ask(&Method::GET, "/", &[(header::ACCEPT, accept)]).unwrap();
        assert!(page.body().starts_with(b"<!doctype html>"), "{accept}");
        assert_eq!(page.headers()[header::CACHE_CONTROL], "no-store");
    }
    assert!(ask(&Method::HEAD, "/", &[]).unwrap().body().is_empty());
    assert_eq!(ask(&Method::POST, "/", &[]).unwrap().status(), StatusCode::METHOD_NOT_ALLOWED);
    for other in ["/nodes", "/panel", "/panel/", "/panel/nope.js", "/panel/index.html", "/panel/../x"] {
        assert!(ask(&Method::GET, other, &[]).is_none(), "{other}");
    }
}

#[test]
fn every_answer_says_what_the_page_may_do() {
    for path in ["/", "/panel/panel.js", "/panel/icon.svg"] {
        let answer = ask(&Method::GET, path, &[]).unwrap();
        let policy = answer.headers()[header::CONTENT_SECURITY_POLICY].to_str().unwrap();
        assert!(policy.starts_with("default-src 'none'; script-src 'self';"), "{path}: {policy}");
        assert!(policy.contains("frame-ancestors 'none'") && !policy.contains("unsafe"));
        assert_eq!(answer.headers()[header::X_CONTENT_TYPE_OPTIONS], "nosniff");
    }
}

#[test]
fn a_file_that_the_client_has_is_not_sent_again() {
    let first = ask(&Method::GET, "/panel/panel.css", &[]).unwrap();
    let etag = first.headers()[header::ETAG].to_str().unwrap().to_owned();
    let again = ask(&Method::GET, "/panel/panel.css", &[(header::IF_NONE_MATCH, &etag)]).unwrap();
    assert_eq!((again.status(), again.body().len()), (StatusCode::NOT_MODIFIED, 0));
    assert_eq!(again.headers()[header::ETAG], etag.as_str());
    let other = ask(&Method::GET, "/panel/panel.css", &[(header::IF_NONE_MATCH, "W/\"x\"")]).unwrap();
    assert_eq!(other.status(), StatusCode::OK);
    // The page is never cached, so it needs no ETag.
    assert!(!ask(&Method::GET, "/", &[]).unwrap().headers().contains_key(header::ETAG));
}

#[test]
fn gzip_is_undone_to_the_same_and_head_has_no_body() {
    let plain = ask(&Method::GET, "/panel/panel.js", &[]).unwrap();
    let zipped = ask(&Method::GET, "/panel/panel.js", &[(header::ACCEPT_ENCODING, "gzip, br")]).unwrap();
    assert_eq!(zipped.headers()[header::CONTENT_ENCODING], "gzip");
    let mut unzipped = Vec::new();
    flate2::read::GzDecoder::new(&zipped.body()[..]).read_to_end(&mut unzipped).unwrap();
    assert_eq!(unzipped, plain.body()[..]);
    let head = ask(&Method::HEAD, "/panel/panel.js", &[]).unwrap();
    assert!(head.body().is_empty());
    assert_eq!(head.headers()[header::CONTENT_LENGTH], plain.headers()[header::CONTENT_LENGTH]);
    let refused = ask(&Method::POST, "/panel/panel.js", &[]).unwrap();
    assert_eq!(
        (refused.status(), &refused.headers()[header::ALLOW]),
        (StatusCode::METHOD_NOT_ALLOWED, &HeaderValue::from_static("GET, HEAD"))
    );
}

#[test]
fn every_file_of_the_folder_is_served_and_names_no_other_host() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/panel");
    let names =
        std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut there: Vec<String> = names.collect();
    let mut served: Vec<&str> = FILES.iter().map(|file| file.name).collect();
    there.sort();
    served.sort_unstable();
    assert_eq!(there, served);
    for File { name, body, .. } in FILES {
        let text = body.replace("http://www.w3.org/", "");
        assert!(!text.contains("http://") && !text.contains("https://"), "{name}");
        // Text from nodes and clients must never become markup.
        for sink in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("] {
            assert!(!body.contains(sink), "{name} has {sink}");
        }
    }
}
