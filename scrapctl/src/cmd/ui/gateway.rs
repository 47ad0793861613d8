//! Answers the browser of `scrapctl ui`, and passes its requests on with the credentials of the user.
//!
//! **Invariant:** other users of this machine and other pages get no access. A request to the API needs the cookie that
//! only a printed link sets, and has to come from the dashboard.
//!
//! **Never:** give the token of the user to the browser.

use std::cell::RefCell;
use std::convert::Infallible;
use std::path::PathBuf;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use ring::digest::{SHA256, digest};
use ring::rand::{SystemRandom, generate};
use scrap_schema::api::{SessionBody, SessionView};
use scrap_schema::problem::{Code, Problem};
use scrap_wire::dashboard::{Provenance, ROOT, cookie, file_for, manual_page};
use tokio::net::TcpStream;

use crate::cmd::Ctx;
use crate::failure::{CommandFailure, Result};

type Response = hyper::Response<reqwest::Body>;

/// Maximum size of the body of a request, in bytes. It is kept to send it to another node.
const BODY_MAX: usize = 64 << 20;
/// Maximum size of the body that signs a browser in.
const SIGN_IN_MAX: usize = 4 << 10;
/// Headers of the browser that the nodes do not get.
const LOCAL_HEADERS: [HeaderName; 6] = [
    header::AUTHORIZATION,
    header::CONTENT_LENGTH,
    header::COOKIE,
    header::HOST,
    header::ORIGIN,
    header::TRANSFER_ENCODING,
];
const SWITCHING_PROTOCOLS: u16 = 101;
const OPEN_LINK: &str = "open the last link that `scrapctl ui` has printed";

/// The server for the browser.
pub(super) struct Gateway<'a> {
    ctx: &'a Ctx,
    /// Name of the cookie. Browsers do not keep the cookies of different ports apart.
    cookie: String,
    port: u16,
    files: Option<PathBuf>,
    /// Value of the cookie.
    secret: String,
    /// The code of the last link.
    code: RefCell<String>,
}

impl<'a> Gateway<'a> {
    pub(super) fn new(ctx: &'a Ctx, port: u16, files: Option<PathBuf>) -> Result<Self> {
        let (secret, code) = (random_text()?, RefCell::new(random_text()?));
        Ok(Self { ctx, cookie: format!("scrap-ui-{port}"), port, files, secret, code })
    }

    /// Prints and returns a link, which replaces the previous one.
    pub(super) fn print_new_link(&self) -> Result<String> {
        self.code.replace(random_text()?);
        let link = format!("http://127.0.0.1:{}{ROOT}#code={}", self.port, self.code.borrow());
        self.ctx.print.out(&link)?;
        Ok(link)
    }

    /// Serves one connection. The browser reports its failure.
    pub(super) async fn serve(&self, connection: TcpStream) {
        drop(connection.set_nodelay(true));
        let service = service_fn(|request| async {
            Ok::<_, Infallible>(self.answer(request).await.unwrap_or_else(|it| refusal(&it)))
        });
        drop(
            http1::Builder::new()
                .serve_connection(TokioIo::new(connection), service)
                .with_upgrades()
                .await,
        );
    }

    async fn answer(&self, request: Request<Incoming>) -> Result<Response, Box<Problem>> {
        let (head, body) = request.into_parts();
        let text = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
        // A foreign name can resolve to this address. Any port is accepted, because a tunnel can change it.
        let host = text("host").unwrap_or_default();
        if !matches!(host.split(':').next(), Some("127.0.0.1" | "localhost")) {
            return Err(problem(Code::Forbidden, 403, "this is not an address of this machine"));
        }
        let path = head.uri.path();
        if head.method == Method::GET && !path.starts_with("/v1") {
            return self.page(head).await;
        }
        let can_change = !head.method.is_safe() || text("upgrade").is_some();
        let provenance =
            Provenance { origin: text("origin"), site: text("sec-fetch-site"), can_change };
        if !provenance.is_from(&format!("http://{host}")) {
            return Err(problem(
                Code::Forbidden,
                403,
                "this request does not come from the dashboard",
            ));
        }
        let shown = text("cookie").and_then(|cookies| cookie(cookies, &self.cookie));
        let is_signed_in = shown.is_some_and(|shown| is_same(shown, &self.secret));
        match (head.method.as_str(), path == "/v1/session") {
            ("POST", true) => self.sign_in(&read(body, SIGN_IN_MAX).await?),
            ("DELETE", true) => Ok(self.setting_cookie("; Max-Age=0")),
            _ if is_signed_in => self.relay(head, read(body, BODY_MAX).await?).await,
            ("GET", true) => Ok(json(200, "application/json", &SessionView::default())),
            _ => Err(problem(Code::Unauthenticated, 401, "this browser is not signed in")),
        }
    }

    /// Returns a file of the dashboard or of the manual. Nothing else is public.
    async fn page(&self, mut head: Parts) -> Result<Response, Box<Problem>> {
        let missing = || problem(Code::NotFound, 404, "the dashboard has no such file");
        if head.uri.path() == "/" {
            return Ok(response(307, &[("location", ROOT)], Vec::new()));
        }
        if manual_page(head.uri.path()).is_some() {
            head.headers.clear();
            return self.relay(head, Bytes::new()).await;
        }
        let file = file_for(head.uri.path()).ok_or_else(missing)?;
        if let Some(folder) = &self.files {
            let content = tokio::fs::read(folder.join(&file.path)).await.map_err(|_| missing())?;
            return Ok(response(200, &file.headers, content));
        }
        // The client would resolve `..` in the original path, and so reach the API.
        let name = file.path.trim_end_matches(".gz");
        head.uri = format!("{ROOT}{name}").parse().map_err(|_| missing())?;
        head.headers.clear();
        self.relay(head, Bytes::new()).await
    }

    fn sign_in(&self, body: &[u8]) -> Result<Response, Box<Problem>> {
        let code = serde_json::from_slice::<SessionBody>(body).ok().and_then(|body| body.code);
        let Some(code) = code else {
            return Err(problem(
                Code::BadRequest,
                400,
                "`scrapctl ui` uses the access of its own context, not a token",
            ));
        };
        if !is_same(&code, &self.code.borrow()) {
            return Err(problem(Code::Unauthenticated, 401, "this link was opened already"));
        }
        self.ctx.print.note("a browser has signed in. The link for a further one:");
        // The code was replaced even if the output is closed.
        drop(self.print_new_link());
        Ok(self.setting_cookie(&self.secret))
    }

    fn setting_cookie(&self, value: &str) -> Response {
        let cookie = format!("{}={value}; Path=/v1; HttpOnly; SameSite=Strict", self.cookie);
        response(204, &[("set-cookie", &cookie)], Vec::new())
    }

    async fn relay(&self, mut head: Parts, body: Bytes) -> Result<Response, Box<Problem>> {
        for name in LOCAL_HEADERS {
            head.headers.remove(name);
        }
        let answer = self.ctx.client.relay(&head, &body).await.map_err(|failure| {
            let (code, status, hint) = match failure.is_unknown {
                true => (
                    Code::UnknownOutcome,
                    504,
                    "check whether the change was made before you repeat it",
                ),
                false => (Code::Unavailable, 503, "check the power and the network of the nodes"),
            };
            Box::new(
                Problem::new(code, status, format!("no node answers: {}", failure.detail))
                    .with_hint(hint),
            )
        })?;
        let upgrade = head.extensions.remove::<OnUpgrade>();
        let Some(browser) = upgrade.filter(|_| answer.status() == SWITCHING_PROTOCOLS) else {
            return Ok(answer.into());
        };
        let mut switching = response(SWITCHING_PROTOCOLS, &[], Vec::new());
        *switching.headers_mut() = answer.headers().clone();
        tokio::spawn(async move {
            if let (Ok(browser), Ok(mut node)) = tokio::join!(browser, answer.upgrade()) {
                drop(tokio::io::copy_bidirectional(&mut TokioIo::new(browser), &mut node).await);
            }
        });
        Ok(switching)
    }
}

async fn read(body: Incoming, max: usize) -> Result<Bytes, Box<Problem>> {
    let detail = format!("the body of the request is incomplete or larger than {max} bytes");
    let failure = Problem::new(Code::PayloadTooLarge, 413, detail)
        .with_hint("copy large files with scrapctl push");
    Ok(Limited::new(body, max).collect().await.map_err(|_| failure)?.to_bytes())
}

/// Returns 128 random bits as text.
fn random_text() -> Result<String> {
    let bytes = generate::<[u8; 16]>(&SystemRandom::new());
    let bytes =
        bytes.map_err(|_| CommandFailure::local("this machine provides no random numbers"))?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes.expose())))
}

/// Compares two texts in a time that reveals nothing about the secret one.
fn is_same(one: &str, other: &str) -> bool {
    digest(&SHA256, one.as_bytes()).as_ref() == digest(&SHA256, other.as_bytes()).as_ref()
}

fn problem(code: Code, status: u16, detail: &str) -> Box<Problem> {
    Box::new(Problem::new(code, status, detail).with_hint(OPEN_LINK))
}

fn refusal(problem: &Problem) -> Response {
    json(problem.status, "application/problem+json", problem)
}

fn json(status: u16, kind: &str, value: &impl serde::Serialize) -> Response {
    let headers = [("content-type", kind), ("cache-control", "no-store")];
    response(status, &headers, serde_json::to_vec(value).unwrap_or_default())
}

fn response(status: u16, headers: &[(&'static str, &str)], body: Vec<u8>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status.try_into().unwrap_or_default();
    let headers = headers.iter().filter_map(|(name, value)| {
        Some((HeaderName::from_static(name), HeaderValue::from_str(value).ok()?))
    });
    response.headers_mut().extend(headers);
    response
}
