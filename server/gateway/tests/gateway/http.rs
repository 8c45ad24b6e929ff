//! The HTTP interface, byte by byte.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use batchkv_client::protocol::limits::VALUE_BYTES_MAX;

use crate::running::{Gateway, TIMEOUT, config};

pub(crate) fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// Reads until the gateway closes the connection.
fn rest(mut stream: TcpStream) -> String {
    let mut read = Vec::new();
    stream.read_to_end(&mut read).unwrap();
    String::from_utf8_lossy(&read).into_owned()
}

/// The response to the bytes of one request, on a connection of its own.
fn response(gateway: &Gateway, request: &[u8]) -> String {
    let mut stream = connect(gateway.http);
    stream.write_all(request).unwrap();
    rest(stream)
}

/// The status and the body of the response to a request without a body.
fn ask(gateway: &Gateway, method: &str, path: &str) -> (u16, String) {
    send(gateway, method, path, "", b"")
}

fn send(gateway: &Gateway, method: &str, path: &str, headers: &str, body: &[u8]) -> (u16, String) {
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: kv\r\nConnection: close\r\n{headers}Content-Length: {length}\r\n\r\n"
    );
    let response = response(gateway, &[head.as_bytes(), body].concat());
    let (head, body) = response.split_once("\r\n\r\n").expect(&response);
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, body.to_owned())
}

#[test]
fn records_are_stored_read_and_deleted() {
    let gateway = Gateway::start(TIMEOUT, 10);
    let path = "/v1/keys/a/b%20%00";
    assert_eq!(ask(&gateway, "GET", path).0, 404);
    assert_eq!(
        send(&gateway, "PUT", path, "", b"apple"),
        (204, String::new())
    );
    assert_eq!(ask(&gateway, "GET", path), (200, "apple".to_owned()));
    assert_eq!(ask(&gateway, "HEAD", path), (200, String::new()));
    assert_eq!(ask(&gateway, "GET", "/v1/keys/a%2Fb%20%00").1, "apple");
    assert_eq!(ask(&gateway, "DELETE", path).0, 204);
    assert_eq!(ask(&gateway, "DELETE", path).0, 404);

    let chunked = b"PUT /v1/keys/c HTTP/1.1\r\nHost: kv\r\nTransfer-Encoding: chunked\r\n\r\n\
                    3\r\nchu\r\n4\r\nnked\r\n0\r\n\r\nGET /v1/keys/c HTTP/1.0\r\n\r\n";
    let both = response(&gateway, chunked);
    assert!(
        both.starts_with("HTTP/1.1 204 ") && both.ends_with("\r\n\r\nchunked"),
        "{both}"
    );
}

#[test]
fn wrong_requests_are_refused_with_the_reason() {
    let gateway = Gateway::start(TIMEOUT, 10);
    let long_key = format!("/v1/keys/{}", "k".repeat(65_530));
    let longest = vec![b'v'; VALUE_BYTES_MAX];
    for (method, path, headers, body, status, named) in [
        ("GET", "/v1/keys/", "", &b""[..], 400, "a key of 0 bytes"),
        ("GET", "/v1/keys/%zz", "", b"", 400, "%25"),
        ("GET", "/v1/keys/a?b", "", b"", 400, "%3F"),
        ("GET", &long_key, "", b"", 414, ""),
        ("GET", "/metrics", "", b"", 404, "/v1/keys/KEY"),
        (
            "PATCH",
            "/v1/keys/a",
            "",
            b"b",
            405,
            "GET, HEAD, PUT, DELETE",
        ),
        (
            "PUT",
            "/v1/keys/a",
            "If-Match: \"1\"\r\n",
            b"b",
            412,
            "no record",
        ),
        ("PUT", "/v1/keys/a", "If-Match: 1\r\n", b"b", 400, "ETag"),
        (
            "DELETE",
            "/v1/keys/a",
            "If-Match: \"1\"\r\n",
            b"",
            404,
            "no record",
        ),
        (
            "PUT",
            "/v1/keys/a",
            "",
            &[&longest[..], b"v"].concat(),
            413,
            "1048576 bytes",
        ),
    ] {
        let (found, text) = send(&gateway, method, path, headers, body);
        let path = &path[..path.len().min(20)];
        assert!(
            found == status && text.contains(named),
            "{method} {path}: {found} {text}"
        );
    }
    assert_eq!(ask(&gateway, "GET", "/v1/keys/a").0, 404);
    assert_eq!(send(&gateway, "PUT", "/v1/keys/a", "", &longest).0, 204);
    assert_eq!(ask(&gateway, "GET", "/v1/keys/a").1.len(), VALUE_BYTES_MAX);

    // No length tells that this value is too long.
    let chunk = [b"10000\r\n", &longest[..1 << 16], b"\r\n"].concat();
    let head = b"PUT /v1/keys/a HTTP/1.1\r\nHost: kv\r\nTransfer-Encoding: chunked\r\n\r\n";
    let endless = [&head[..], &chunk.repeat(17)].concat();
    assert!(response(&gateway, &endless).starts_with("HTTP/1.1 413 "));
}

#[test]
fn headers_that_change_the_meaning_are_honoured_or_refused() {
    let gateway = Gateway::start(TIMEOUT, 100);
    let path = "/v1/keys/a";
    let plain = "Content-Encoding: identity\r\n";
    assert_eq!(send(&gateway, "PUT", path, plain, b"apple").0, 204);
    for (method, header, status) in [
        ("PUT", "Content-Range: bytes 4-4/5", 400),
        ("DELETE", "Content-Range: bytes 4-4/5", 400),
        ("PUT", "Content-Encoding: gzip", 415),
        (
            "PUT",
            "Content-Encoding: identity\r\nContent-Encoding: br",
            415,
        ),
    ] {
        let body: &[u8] = if method == "PUT" { b"y" } else { b"" };
        let (found, text) = send(&gateway, method, path, &format!("{header}\r\n"), body);
        assert_eq!(found, status, "{method} with {header}: {text}");
    }
    let zipped = b"PUT /v1/keys/a HTTP/1.1\r\nHost: kv\r\nTransfer-Encoding: gzip, chunked\r\n\r\n1\r\ny\r\n0\r\n\r\n";
    assert!(response(&gateway, zipped).starts_with("HTTP/1.1 501 "));
    assert_eq!(ask(&gateway, "GET", path).1, "apple");
}

/// The value of a header in the response to `HEAD`.
fn header(gateway: &Gateway, path: &str, name: &str) -> String {
    let head = response(gateway, format!("HEAD {path} HTTP/1.0\r\n\r\n").as_bytes());
    let value = head
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.expect(&head).to_owned()
}

#[test]
fn conditions_are_those_of_rfc_9110() {
    let gateway = Gateway::start(TIMEOUT, 1000);
    let path = "/v1/keys/a";
    // `$` is the record's tag. The statuses are those of a read, a write, and a put without a record.
    for (condition, read, write, create) in [
        ("If-Match: *", 200, 204, 412),
        ("If-Match: $", 200, 204, 412),
        ("If-Match: W/$", 412, 412, 412),
        ("If-Match: \"1\", ,$", 200, 204, 412),
        ("If-Match: \"1\"\r\nIf-Match: $", 200, 204, 412),
        ("If-Match: \"1\", \"2\"", 412, 412, 412),
        ("If-Match: \"a,*,b\"", 412, 412, 412),
        ("If-Match: \"0\"", 412, 412, 412),
        ("If-Match:", 412, 412, 412),
        ("If-None-Match: *", 304, 412, 204),
        ("If-None-Match: $", 304, 412, 204),
        ("If-None-Match: \"1\", W/$", 304, 412, 204),
        ("If-None-Match: \"1\"", 200, 204, 204),
        ("If-None-Match: \"1\", \"2\"", 200, 204, 204),
        ("If-None-Match: 1", 200, 400, 400),
        ("If-Match: $\r\nIf-None-Match: $", 304, 412, 412),
        ("If-Match: \"1\"\r\nIf-None-Match: $", 412, 412, 412),
        ("If-Match: *\r\nIf-None-Match: \"1\"", 200, 204, 412),
        (
            "If-Unmodified-Since: Mon, 01 Jan 1990 00:00:00 GMT",
            200,
            204,
            204,
        ),
    ] {
        let mut headers = String::new();
        for (method, status) in [
            ("GET", read),
            ("HEAD", read),
            ("PUT", write),
            ("DELETE", write),
        ] {
            send(&gateway, "PUT", path, "", b"apple");
            headers = condition.replace('$', &header(&gateway, path, "etag")) + "\r\n";
            let (found, text) = send(&gateway, method, path, &headers, b"");
            assert_eq!(found, status, "{method} with {condition}: {text}");
            assert_eq!(text == "apple", (method, status) == ("GET", 200));
            assert_eq!(ask(&gateway, "GET", path).1 != "apple", status == 204);
        }
        ask(&gateway, "DELETE", path);
        let statuses = ["GET", "PUT"].map(|method| send(&gateway, method, path, &headers, b"").0);
        assert_eq!(statuses, [404, create], "{condition}");
    }
    send(&gateway, "PUT", path, "", b"apple");
    assert_eq!(header(&gateway, path, "content-length"), "5");
}

#[test]
fn a_web_page_of_another_site_changes_nothing() {
    let gateway = Gateway::start(TIMEOUT, 100);
    let post = |headers| send(&gateway, "POST", "/v1/keys/a?incr=1", headers, b"");
    for foreign in [
        "Origin: http://other\r\n",
        "Origin: null\r\n",
        "Origin: http://kv:81\r\nSec-Fetch-Site: same-site\r\n",
    ] {
        assert_eq!(post(foreign).0, 403, "{foreign}");
    }
    let own = [
        "",
        "Origin: https://kv\r\n",
        "Origin: https://proxy\r\nSec-Fetch-Site: same-origin\r\n",
    ];
    assert_eq!(
        own.map(|headers| post(headers).1.trim().to_owned()),
        ["1", "2", "3"]
    );
}

#[test]
fn wrong_parameters_change_nothing() {
    let gateway = Gateway::start(TIMEOUT, 100);
    send(&gateway, "PUT", "/v1/keys/a", "", b"apple");
    let tag = header(&gateway, "/v1/keys/a", "etag");
    for (method, rest, body, status, named) in [
        ("PUT", "/a?tll=1s", "", 400, "tll"),
        ("PUT", "/a?ttl=soon", "", 400, "soon"),
        ("PUT", "/a?ttl=1s&ttl=2s", "", 400, "repeated"),
        ("PUT", "/a?ttl=1s&no-ttl", "", 400, "conflict"),
        ("PUT", "/a?keep-ttl=false", "", 400, "without a value"),
        ("PUT", "/a?return=both", "", 400, "old and new"),
        ("GET", "/a?ttl=1s", "", 400, "ttl"),
        ("POST", "/a", "b", 400, "PUT"),
        ("POST", "/a?ttl=1s", "b", 400, "PUT"),
        ("POST", "/a?incr=1&append", "", 400, "?append"),
        ("POST", "/a?incr=1", "", 409, "5 bytes"),
        ("DELETE", "?prefix=a", "", 405, "GET, HEAD"),
    ] {
        let path = format!("/v1/keys{rest}");
        let (found, text) = send(&gateway, method, &path, "", body.as_bytes());
        assert!(
            found == status && text.contains(named),
            "{rest}: {found} {text}"
        );
    }
    assert_eq!(header(&gateway, "/v1/keys/a", "etag"), tag);
}

#[test]
fn a_client_that_reads_only_after_it_has_sent_all_gets_its_response() {
    let gateway = Gateway::start(TIMEOUT, 10);
    // More than the buffers of both sockets hold.
    let long = vec![b'v'; 16 << 20];
    assert_eq!(send(&gateway, "PUT", "/v1/keys/a", "", &long).0, 413);
    assert_eq!(send(&gateway, "PATCH", "/v1/keys/a", "", &long).0, 405);
    let mut half_closed = connect(gateway.http);
    let request = b"PUT /v1/keys/a HTTP/1.1\r\nHost: kv\r\nContent-Length: 1\r\n\r\na";
    half_closed.write_all(request).unwrap();
    half_closed.shutdown(Shutdown::Write).unwrap();
    assert!(rest(half_closed).starts_with("HTTP/1.1 204 "));
}

#[test]
fn what_is_no_http_ends_its_connection() {
    let gateway = Gateway::start(TIMEOUT, 10);
    let mut quiet = connect(gateway.http);
    for garbage in [
        &b"*1\r\n$4\r\nPING\r\n"[..],
        b"\0\xFF\0\xFF\r\n\r\n",
        b"GET /v1/keys/a HTTP/9.9\r\n\r\n",
    ] {
        assert!(
            response(&gateway, garbage).starts_with("HTTP/1.1 400 "),
            "{garbage:?}"
        );
    }
    let endless = [&b"GET /v1/keys/a HTTP/1.1\r\nX: "[..], &vec![b'x'; 1 << 20]].concat();
    assert!(response(&gateway, &endless).starts_with("HTTP/1.1 431 "));
    quiet
        .write_all(b"GET /v1/keys/a HTTP/1.1\r\nConnection: close\r\n\r\n")
        .unwrap();
    assert!(rest(quiet).starts_with("HTTP/1.1 404 "));
}

#[test]
fn unfinished_requests_and_unused_connections_end_in_time() {
    let gateway = Gateway::start(Duration::from_millis(200), 10);
    assert_eq!(response(&gateway, b""), "");
    assert_eq!(response(&gateway, b"GET /v1/ke"), "");
    let half = b"PUT /v1/keys/a HTTP/1.1\r\nHost: kv\r\nContent-Length: 10\r\n\r\nhalf";
    let refused = response(&gateway, half);
    assert!(
        refused.starts_with("HTTP/1.1 408 ") && refused.contains("within 200ms"),
        "{refused}"
    );
    assert_eq!(ask(&gateway, "GET", "/v1/keys/a").0, 404);
}

#[test]
fn a_connection_too_many_gets_the_reason() {
    let gateway = Gateway::start(TIMEOUT, 1);
    let mut open = connect(gateway.http);
    let request = b"PUT /v1/keys/a HTTP/1.1\r\nHost: kv\r\nContent-Length: 1\r\n\r\na";
    open.write_all(request).unwrap();
    let mut status = [0; 12];
    open.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 204");
    let refused = response(&gateway, request);
    assert!(
        refused.starts_with("HTTP/1.1 503 ") && refused.contains("1 connections are open"),
        "{refused}"
    );
}

#[test]
fn a_gateway_that_stops_answers_what_has_begun() {
    let mut gateway = Gateway::start(TIMEOUT, 10);
    let quiet = connect(gateway.http);
    let mut busy = connect(gateway.http);
    busy.write_all(
        b"PUT /v1/keys/a HTTP/1.1\r\nHost: kv\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n",
    )
    .unwrap();
    // This line says that the gateway waits for the body.
    let mut going_on = [0; 25];
    busy.read_exact(&mut going_on).unwrap();
    assert_eq!(&going_on, b"HTTP/1.1 100 Continue\r\n\r\n");
    gateway.stop();
    assert_eq!(rest(quiet), "");
    busy.write_all(b"a").unwrap();
    assert!(rest(busy).starts_with("HTTP/1.1 204 "));
}

#[test]
fn a_value_that_exceeds_the_share_of_its_connection_is_served() {
    let mut config = config();
    config.buffer_bytes_max = 2 << 20;
    let (gateway, part) = (Gateway::with(config), vec![b'v'; 200 << 10]);
    assert_eq!(
        send(&gateway, "PUT", "/v1/keys/a", "", &part.repeat(3)).0,
        204
    );
    // More than the whole budget passes, so each request has released its memory.
    for _ in 0..12 {
        assert_eq!(send(&gateway, "PUT", "/v1/keys/a", "", &part).0, 204);
        assert_eq!(ask(&gateway, "GET", "/v1/keys/a").0, 200);
    }
    for _ in 0..2 {
        assert_eq!(
            send(&gateway, "POST", "/v1/keys/a?append", "", &part).0,
            204
        );
    }
    assert_eq!(ask(&gateway, "GET", "/v1/keys/a").0, 200);
    assert_eq!(ask(&gateway, "DELETE", "/v1/keys/a?return=old").0, 200);
    assert_eq!(ask(&gateway, "GET", "/v1/keys/a").0, 404);
}

#[test]
fn a_short_value_without_memory_is_refused_and_an_executed_write_is_unknown() {
    let mut config = config();
    // The buffers get 49 KiB, and the connection's own ones leave 17 KiB of them.
    config.buffer_bytes_max = 112 << 10;
    let gateway = Gateway::with(config);
    let append = |bytes| {
        send(
            &gateway,
            "POST",
            "/v1/keys/a?append",
            "",
            &vec![b'v'; bytes],
        )
        .0
    };
    assert_eq!([9_000, 9_000, 18_000].map(append), [204, 204, 503]);
    assert_eq!(ask(&gateway, "GET", "/v1/keys/a").0, 503);
    assert_eq!(ask(&gateway, "DELETE", "/v1/keys/a?return=old").0, 504);
    assert_eq!(ask(&gateway, "GET", "/v1/keys/a").0, 404);
}
