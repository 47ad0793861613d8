//! Implements the `secret` commands. Reads a value from a file or stdin, never from the command line, which all users
//! of the machine can see.

use scrap_schema::api::SecretView;
use scrap_schema::id::Name;
use scrap_schema::problem::Code;

use super::names::SECRET;
use super::{Ctx, show};
use crate::cli::{ListArgs, SecretCommand, SecretSetArgs};
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};
use crate::render::secrets;

/// Runs a `secret` command.
pub(crate) async fn run(ctx: &Ctx, command: SecretCommand) -> Result<()> {
    match command {
        SecretCommand::Set(args) => set(ctx, &args).await,
        SecretCommand::Ls(list) => ls(ctx, &list).await,
        SecretCommand::Rm { secret } => rm(ctx, &secret).await,
    }
}

async fn ls(ctx: &Ctx, list: &ListArgs) -> Result<()> {
    let nothing = "there are no secrets; make one with `scrapctl secret set NAME`";
    show::read_list(ctx, ApiCall::get(&["secrets"]), secrets::grid, list, nothing).await
}

async fn set(ctx: &Ctx, args: &SecretSetArgs) -> Result<()> {
    let value = match args.from.as_ref().filter(|path| path.as_os_str() != "-") {
        Some(path) => {
            std::fs::read(path).map_err(|source| CommandFailure::unreadable(path, source))?
        }
        None => {
            if ctx.settings.environment.stdin_tty {
                ctx.print.note("type the secret, then press Ctrl-D on a new line:");
            }
            let mut value = Vec::new();
            std::io::Read::read_to_end(&mut std::io::stdin(), &mut value)
                .map_err(|source| CommandFailure::unreadable("stdin", source))?;
            // Remove the newline that ends a typed line: it is not part of the value.
            if value.last() == Some(&b'\n') && !args.whole {
                value.pop();
            }
            value
        }
    };
    let is_empty = value.is_empty();
    let call = put_call(&args.name, value);
    let view: SecretView = match ctx.client.send_for_json(&call).await {
        Err(failure) if is_empty && failure.has_code(Code::BadRequest) => {
            return Err(empty_value(args));
        }
        answer => answer?,
    };
    let grains: Vec<&str> = view.grains.iter().map(Name::as_str).collect();
    let then = match grains.as_slice() {
        [] => "to use it, add its name to `secrets` in the manifest of a grain".to_owned(),
        all => {
            format!("running grains get it when they restart: scrapctl restart {}", all.join(" "))
        }
    };
    ctx.print.note(&format!("secret {} is set; {then}", view.name));
    Ok(())
}

/// Returns the request that stores the value of a secret.
pub(super) fn put_call(name: &Name, value: Vec<u8>) -> ApiCall {
    ApiCall::put(&["secrets", name.as_str()]).bytes("application/octet-stream", value)
}

/// Returns the failure for a secret without a value, which the cluster refuses.
fn empty_value(args: &SecretSetArgs) -> CommandFailure {
    let (name, source) = (&args.name, args.from.as_ref().map(|path| path.display().to_string()));
    let source = source.map_or_else(|| "stdin".to_owned(), |path| format!("`{path}`"));
    CommandFailure::usage_with_hint(
        format!("the value for secret {name} from {source} is empty"),
        format!(
            "type it after `scrapctl secret set {name}`, or pass a file: scrapctl secret set {name} --from FILE"
        ),
    )
}

async fn rm(ctx: &Ctx, secret: &Name) -> Result<()> {
    ctx.send_about(SECRET, secret, &ApiCall::delete(&["secrets", secret.as_str()], None)).await?;
    ctx.print.note(&format!("secret {secret} is removed"));
    Ok(())
}
