//! Implements `api`: sends any request to the HTTP API and prints the response unchanged.

use std::io::Read as _;

use super::Ctx;
use crate::cli::{ApiArgs, Method};
use crate::client::call::ApiCall;
use crate::client::retry;
use crate::failure::{CommandFailure, Result};

/// Sends the request and prints the response.
pub(crate) async fn api(ctx: &Ctx, args: ApiArgs) -> Result<()> {
    let mut call = to_call(&args)?;
    if let Some(data) = &args.data {
        let bytes = read_body(data)?;
        let first = bytes.iter().find(|byte| !byte.is_ascii_whitespace());
        let is_json = matches!(first, Some(b'{' | b'['));
        let content_type = if is_json { "application/json" } else { "application/yaml" };
        call = call.bytes(content_type, bytes);
    }
    call = call.header_if("if-match", args.if_match);
    let mut response = ctx.client.open(&call.header("accept", "*/*")).await?;
    let mut last_byte = None;
    let incomplete =
        |error| CommandFailure::local(format!("incomplete response: {}", retry::describe(&error)));
    while let Some(chunk) = response.chunk().await.map_err(incomplete)? {
        last_byte = chunk.last().copied().or(last_byte);
        ctx.print.out_bytes(&chunk)?;
    }
    // End the last line, so that the next shell prompt starts on a new one.
    if ctx.settings.environment.stdout_tty && last_byte.is_some_and(|byte| byte != b'\n') {
        ctx.print.out_bytes(b"\n")?;
    }
    Ok(())
}

/// Creates the request. The path in `args` begins with `/v1`, as in the documentation, and can contain a query. Other
/// paths, such as `/livez`, are accepted, too.
fn to_call(args: &ApiArgs) -> Result<ApiCall> {
    let url = reqwest::Url::parse("http://node")
        .and_then(|base| base.join(&args.path))
        .map_err(|error| CommandFailure::usage(format!("invalid path `{}`: {error}", args.path)))?;
    let below_v1 =
        url.path().strip_prefix("/v1").filter(|rest| rest.is_empty() || rest.starts_with('/'));
    if !args.path.starts_with('/') || url.fragment().is_some() {
        return Err(CommandFailure::usage(format!(
            "`{}` must be a path such as `/v1/grains`",
            args.path
        )));
    }
    let segments = below_v1.unwrap_or(url.path()).split('/').filter(|it| !it.is_empty());
    let decoded: Vec<String> = segments.clone().map(percent_decode).collect();
    let decoded: Vec<&str> = decoded.iter().map(String::as_str).collect();
    let method = http_method(args.method);
    let call = match below_v1 {
        None => ApiCall::at_root(method, &segments.collect::<Vec<_>>()),
        // The idempotency key prevents a second effect if the request is repeated because its response was lost.
        Some(_) if method == reqwest::Method::POST => ApiCall::post(&decoded),
        Some(_) => ApiCall::new(method, &decoded),
    };
    Ok(url.query_pairs().fold(call, |call, (key, value)| call.query(&key, value)))
}

fn http_method(method: Method) -> reqwest::Method {
    match method {
        Method::Get => reqwest::Method::GET,
        Method::Post => reqwest::Method::POST,
        Method::Put => reqwest::Method::PUT,
        Method::Patch => reqwest::Method::PATCH,
        Method::Delete => reqwest::Method::DELETE,
    }
}

/// Decodes percent escapes such as `%40`, because path segments are encoded again when they are sent.
fn percent_decode(segment: &str) -> String {
    percent_encoding::percent_decode_str(segment).decode_utf8_lossy().into_owned()
}

/// Returns the body that `--data` describes: stdin for `-`, a file for `@FILE`, otherwise the text itself.
fn read_body(data: &str) -> Result<Vec<u8>> {
    if data == "-" {
        let mut bytes = Vec::new();
        std::io::stdin()
            .read_to_end(&mut bytes)
            .map_err(|error| CommandFailure::local(format!("cannot read stdin: {error}")))?;
        return Ok(bytes);
    }
    match data.strip_prefix('@') {
        Some(path) => {
            std::fs::read(path).map_err(|source| CommandFailure::unreadable(path, source))
        }
        None => Ok(data.as_bytes().to_vec()),
    }
}
