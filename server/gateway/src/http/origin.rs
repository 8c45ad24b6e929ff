//! Refuses the writes that a web page of another site makes its visitor's browser send.
//!
//! A browser sends such a `POST` without asking the server first, and it reaches ports on the visitor's own machine and network.
//! Before any other write, and before a request with a token, it asks by `OPTIONS`, which the server refuses.

use hyper::Method;
use hyper::header::{AUTHORIZATION, HOST, ORIGIN};
use hyper::http::request::Parts;

use crate::fault::{Fault, FaultKind};

/// Programs other than browsers send no `Origin`, so they pass.
pub(super) fn check_write(head: &Parts) -> Result<(), Fault> {
    let header = |name: &str| head.headers.get(name).map(|value| value.as_bytes());
    let Some(origin) = header(ORIGIN.as_str()) else {
        return Ok(());
    };
    let origin_host = origin
        .strip_prefix(b"http://")
        .or(origin.strip_prefix(b"https://"));
    // A reverse proxy may change `Host`. The browser's own judgement then still tells that the page is of this site.
    let is_own_page = origin_host.is_some_and(|it| Some(it) == header(HOST.as_str()))
        || header("sec-fetch-site") == Some(b"same-origin");
    if head.method != Method::POST || is_own_page || head.headers.contains_key(AUTHORIZATION) {
        return Ok(());
    }
    let text = format!(
        "a web page of {} may not write here: serve the page and the store under one origin",
        origin.escape_ascii()
    );
    Err(Fault::new(FaultKind::NotAllowed, text))
}
