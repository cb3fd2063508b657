//! An HTTP/1.1 request of a probe or a built-in client, and its text.

use anyhow::ensure;

/// A request whose method and headers cannot break its framing.
#[derive(Clone)]
pub(crate) struct HttpRequest {
    method: String,
    path: String,
    headers: Vec<(String, String)>,
    body: Option<String>,
}

impl HttpRequest {
    /// Returns a GET, or a POST if there is a body.
    pub(crate) fn new(path: String, body: Option<String>) -> HttpRequest {
        let method = if body.is_some() { "POST" } else { "GET" };
        HttpRequest { method: method.to_owned(), path, headers: Vec::new(), body }
    }

    pub(crate) fn set_method(&mut self, method: &str) -> anyhow::Result<()> {
        ensure!(is_token(method), "{method:?} is not an HTTP method\nhint: name one such as \"PUT\"");
        self.method = method.to_ascii_uppercase();
        Ok(())
    }

    /// An error never quotes the value, which may be a secret.
    pub(crate) fn set_header(&mut self, name: &str, value: &str) -> anyhow::Result<()> {
        ensure!(is_token(name), "{name:?} is not the name of a header\nhint: write {{ Name = \"value\" }}");
        let is_framing =
            ["Content-Length", "Transfer-Encoding"].iter().any(|own| own.eq_ignore_ascii_case(name));
        ensure!(!is_framing, "{name} cannot be set, because it follows from `body`\nhint: remove it");
        ensure!(
            !value.contains(['\r', '\n', '\0']),
            "the value of {name} must be one line\nhint: remove its line breaks"
        );
        self.headers.push((name.to_owned(), value.to_owned()));
        Ok(())
    }

    pub(crate) fn with_path(&self, path: &str) -> HttpRequest {
        HttpRequest { path: path.to_owned(), ..self.clone() }
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns whether the response has no body, whatever its headers say.
    pub(crate) fn is_head(&self) -> bool {
        self.method == "HEAD"
    }

    pub(crate) fn encode(&self, host: String) -> String {
        let body = self.body.as_deref().unwrap_or_default();
        let mut defaults = vec![("Host", host)];
        if self.body.is_some() {
            defaults.push(("Content-Type", "application/json".to_owned()));
        }
        // Some servers refuse a PUT or a POST without a length, even if it has no body.
        if self.body.is_some() || !matches!(self.method.as_str(), "GET" | "HEAD") {
            defaults.push(("Content-Length", body.len().to_string()));
        }
        let mut text = format!("{} {} HTTP/1.1\r\n", self.method, self.path);
        for (name, value) in defaults {
            if !self.headers.iter().any(|(own, _)| own.eq_ignore_ascii_case(name)) {
                text += &format!("{name}: {value}\r\n");
            }
        }
        for (name, value) in &self.headers {
            text += &format!("{name}: {value}\r\n");
        }
        text + "\r\n" + body
    }
}

/// Returns whether a text can be a method or the name of a header (RFC 9110, section 5.6.2).
fn is_token(text: &str) -> bool {
    !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(request: &HttpRequest) -> String {
        request.encode("10.0.0.1:80".to_owned()).replace("\r\n", "|")
    }

    #[test]
    fn a_method_and_headers_replace_the_defaults() {
        let mut request = HttpRequest::new("/gc".to_owned(), None);
        assert_eq!(text(&request), "GET /gc HTTP/1.1|Host: 10.0.0.1:80||");
        request.set_method("put").unwrap();
        assert_eq!(text(&request), "PUT /gc HTTP/1.1|Host: 10.0.0.1:80|Content-Length: 0||");

        let mut request = HttpRequest::new("/".to_owned(), Some("é".to_owned()));
        request.set_header("host", "db").unwrap();
        request.set_header("content-type", "text/plain").unwrap();
        assert_eq!(text(&request), "POST / HTTP/1.1|Content-Length: 2|host: db|content-type: text/plain||é");
    }

    #[test]
    fn nothing_can_break_the_framing() {
        let mut request = HttpRequest::new("/".to_owned(), None);
        for method in ["", "GET /other"] {
            assert!(request.set_method(method).is_err(), "{method}");
        }
        for (name, value) in [("A: b", "c"), ("", "c"), ("content-length", "9"), ("A", "hidden\r\nB: c")] {
            let error = request.set_header(name, value).unwrap_err().to_string();
            assert!(!error.contains("hidden"), "{error}");
        }
    }
}
