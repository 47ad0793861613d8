//! Checks that certain words occur only in certain modules. The rules do not apply to tests.

use crate::check_every_source;
use crate::source::SourceFile;

/// A word, and the modules that may contain it.
struct Rule {
    symbol: &'static str,
    allowed: &'static [&'static str],
    /// Folders to which the rule applies. Empty: all.
    below: &'static [&'static str],
    strings: bool,
}

/// Creates a rule for a symbol that only these modules may contain.
const fn allowed_in(symbol: &'static str, allowed: &'static [&'static str]) -> Rule {
    Rule { symbol, allowed, below: &[], strings: false }
}

/// Creates a rule for a symbol that no module below these folders may contain.
const fn forbidden_in(symbol: &'static str, below: &'static [&'static str]) -> Rule {
    Rule { symbol, allowed: &[], below, strings: false }
}

/// Creates a rule for a keyword of SQL, which only the modules for databases may contain in strings.
const fn sql_keyword(symbol: &'static str) -> Rule {
    Rule { symbol, allowed: DATABASES, below: &[], strings: true }
}

const RAFT: &[&str] = &["scrapd/src/consensus.rs", "scrapd/src/consensus/"];
const DATABASES: &[&str] = &["scrapd/src/consensus/store.rs", "scrapd/src/consensus/store/"];
/// Modules that use HTTP: the API, the two servers for other nodes, and the guestbook, which is a service of its own.
const HTTP_SERVERS: &[&str] = &[
    "scrapd/src/api.rs",
    "scrapd/src/api/",
    "scrapd/src/peer_api.rs",
    "scrapd/src/peer/client.rs",
    "scrapd/src/peer_api/",
    "scrapd/src/consensus/server.rs",
    "scrapd/demo/src/bin/scrap-guestbook/",
];
const CLOCKS: &[&str] = &["scrapd/host/os/src/clock.rs"];
const WITHOUT_SIDE_EFFECTS: &[&str] = &["schema/src/", "scrapd/decide/src/"];

const RULES: &[Rule] = &[
    allowed_in("openraft::", RAFT),
    allowed_in("use openraft", RAFT),
    allowed_in("sqlx::", DATABASES),
    sql_keyword("SELECT "),
    sql_keyword("INSERT INTO "),
    sql_keyword("DELETE FROM "),
    allowed_in("StatusCode", HTTP_SERVERS),
    allowed_in("clock_gettime", CLOCKS),
    allowed_in("SystemTime::now", CLOCKS),
    forbidden_in("Instant::now", WITHOUT_SIDE_EFFECTS),
    forbidden_in("std::fs", WITHOUT_SIDE_EFFECTS),
    forbidden_in("HashMap", &["scrapd/decide/src/"]),
    forbidden_in("async ", &["scrapd/decide/src/"]),
    // A route of the API can only be added together with the role that it requires.
    forbidden_in(".route(", &["scrapd/src/api.rs", "scrapd/src/api/"]),
    // Secrets in plain text are only for their owners.
    allowed_in(".expose_secret()", TOKEN_OUTPUT),
];

/// Modules that show a token to its owner or send it to the cluster.
const TOKEN_OUTPUT: &[&str] = &[
    "scrapd/src/api/access/tokens.rs",
    "scrapd/src/api/access/login.rs",
    "scrapctl/src/cmd/context.rs",
    "scrapctl/src/cmd/login.rs",
    "schema/wire/src/connection_string.rs",
    "tests/",
];

/// Programs that execute their arguments as a script.
const SHELLS: [&str; 6] = ["sh", "bash", "dash", "ash", "/bin/sh", "/bin/bash"];
/// Modules with fixed scripts or health checks that run in grains, and `halt.rs`, which only recognizes a shell there.
const IN_GRAINS: [&str; 10] = [
    "scrapd/host/app/src/linux/conversion.rs",
    "schema/compose/src/service.rs",
    "scrapd/host/app/src/linux/image.rs",
    "scrapd/host/runtime/src/keeper/halt.rs",
    "scrapd/host/runtime/src/jail/inside.rs",
    "scrapd/host/runtime/src/jail/launcher.rs",
    "scrapd/host/runtime/src/jail/services.rs",
    "scrapd/host/runtime/src/lxc/user.rs",
    "scrapd/host/runtime/src/lxc/services.rs",
    "scrapctl/src/cmd/exec.rs",
];

/// Returns the places that start a shell. If names were part of a shell script, a user who may choose a name could
/// execute commands.
fn check_shells(source: &SourceFile) -> Vec<String> {
    let is_product =
        ["scrapd/", "scrapctl/", "schema/"].iter().any(|folder| source.path.starts_with(folder));
    if !is_product || IN_GRAINS.contains(&source.path.as_str()) {
        return Vec::new();
    }
    let (code, strings) = (source.before_tests(&source.code), source.before_tests(&source.strings));
    let quoted = |at: usize| code.as_bytes().get(at) == Some(&b'"');
    let mut found = Vec::new();
    for shell in SHELLS {
        let positions = strings.match_indices(shell).map(|(at, _)| at);
        for at in positions.filter(|at| *at > 0 && quoted(at - 1) && quoted(at + shell.len())) {
            let line = code[..at].matches('\n').count() + 1;
            found.push(format!("{}:{line}: must not start the shell `{shell}`", source.path));
        }
    }
    found
}

#[test]
fn no_code_builds_shell_commands() {
    let shell = "fn f() { Command::new(\"sh\").arg(\"-c\").arg(format!(\"zfs list {name}\")) }";
    assert_eq!(check_shells(&SourceFile::new("scrapd/host/storage/src/zfs.rs", shell)).len(), 1);
    let words = "fn f() { push(\"bash is a shell\"); // \"sh\"\n }";
    assert_eq!(check_shells(&SourceFile::new("scrapd/src/agent.rs", words)), Vec::<String>::new());
    check_every_source(check_shells);
}

/// Returns the lines that violate a rule.
fn check_rule(source: &SourceFile, rule: &Rule) -> Vec<String> {
    let inside = |folders: &[&str]| folders.iter().any(|folder| source.path.starts_with(folder));
    if inside(rule.allowed) || (!rule.below.is_empty() && !inside(rule.below)) {
        return Vec::new();
    }
    let view = source.before_tests(if rule.strings { &source.strings } else { &source.code });
    let lines = view.lines().enumerate().filter(|(_, line)| line.contains(rule.symbol));
    lines
        .map(|(at, _)| {
            format!("{}:{}: `{}` is not allowed in this module", source.path, at + 1, rule.symbol)
        })
        .collect()
}

fn check_all_rules(source: &SourceFile) -> Vec<String> {
    RULES.iter().flat_map(|rule| check_rule(source, rule)).collect()
}

#[test]
fn symbols_are_used_in_allowed_modules_only() {
    for (path, text) in [
        ("scrapd/src/leader.rs", "use openraft::Raft;"),
        ("scrapd/src/agent.rs", "sqlx::query(\"x\");"),
        ("scrapd/src/agent.rs", "let a = \"SELECT 1\";"),
        ("scrapd/src/agent/execute.rs", "StatusCode::OK"),
        ("scrapd/decide/src/lead.rs", "let now = Instant::now();"),
        ("scrapd/src/consensus/server.rs", "let now = clock_gettime(BOOT);"),
        ("schema/src/api.rs", "std::fs::read(x)"),
        ("scrapd/src/api/grains.rs", "router.route(\"/v1/x\", get(x))"),
        ("scrapd/src/agent.rs", "tracing::info!(token = token.expose_secret());"),
    ] {
        assert!(!check_all_rules(&SourceFile::new(path, text)).is_empty(), "{path}: {text}");
    }
    for (path, text) in [
        ("scrapd/src/consensus/log.rs", "use openraft::Raft;"),
        ("scrapd/src/agent.rs", "// StatusCode\nlet a = \"openraft::x\";"),
        ("scrapd/src/agent.rs", "#[cfg(test)]\nmod tests {\n    use openraft::Raft;\n}\n"),
        ("scrapd/src/agent.rs", "let now = Instant::now();"),
    ] {
        assert_eq!(
            check_all_rules(&SourceFile::new(path, text)),
            Vec::<String>::new(),
            "{path}: {text}"
        );
    }
    check_every_source(check_all_rules);
}
