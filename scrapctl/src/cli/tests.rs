//! Golden test for the help of every command, and a check of the definitions by clap.

use std::path::{Path, PathBuf};

use clap::Parser as _;
use clap::error::ErrorKind;
use expect_test::expect_file;

use super::{ScrapctlArgs, familiar, help};

#[test]
fn cli_definitions_are_valid() {
    super::command().debug_assert();
}

#[test]
fn help_of_every_command_matches_expected_text() {
    let mut text = String::new();
    let mut root = super::command().term_width(100);
    root.build();
    write_help(&mut root, "scrapctl", &mut text);
    expect_file!["help.txt"].assert_eq(&text);
}

fn write_help(command: &mut clap::Command, path: &str, text: &mut String) {
    let help = command.render_long_help().to_string();
    // The global options are only listed at the top level.
    let help = match help.split_once("\nGlobal options:\n") {
        Some((own, rest)) if path != "scrapctl" => {
            // Lines after the options are not indented.
            let footer = rest.lines().skip_while(|line| line.is_empty() || line.starts_with(' '));
            let footer: Vec<&str> = footer.collect();
            format!("{own}\n{}", footer.join("\n"))
        }
        _ => help,
    };
    text.push_str(&format!("==== {path}\n{}\n\n", help.trim_end()));
    for sub in command.get_subcommands_mut() {
        let path = format!("{path} {}", sub.get_name());
        write_help(sub, &path, text);
    }
}

#[test]
fn first_help_fits_a_screen_and_leads_to_all_commands() {
    let help = |word| super::parse(["scrapctl", word]).unwrap_err().to_string();
    let first = help("--help");
    assert!(first.lines().count() < 24 && first.lines().all(|it| it.len() <= 80), "{first}");
    assert!(first.contains(": scrapctl help\n"), "{first}");
    assert!(help::FIRST.iter().all(|(name, _)| super::command().find_subcommand(name).is_some()));
    assert_eq!(help("-h"), first);
    assert!(help("help").contains("\n  rebalance "));
}

#[test]
fn every_command_is_in_one_group() {
    let mut grouped: Vec<_> = help::GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
    let root = super::command();
    let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
    let mut all: Vec<_> = visible.map(clap::Command::get_name).collect();
    grouped.sort_unstable();
    all.sort_unstable();
    assert_eq!(grouped, all);
}

#[test]
fn every_command_has_valid_examples() {
    let mut wrong = Vec::new();
    for line in help::EXAMPLES.lines() {
        let words = line.replace("$(ssh-keyscan nas)", "KEY");
        wrong.extend(super::parse(words.split(' ')).err().map(|error| format!("{line}: {error}")));
    }
    let mut commands: Vec<_> = super::command().get_subcommands().cloned().collect();
    while let Some(command) = commands.pop() {
        let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        if !text.contains("Examples:") && !command.is_hide_set() {
            wrong.push(format!("`{}` has no example", command.get_name()));
        }
        commands.extend(command.get_subcommands().cloned());
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn commands_of_docker_and_incus_work_or_name_ours() {
    let parse = |line: &str| super::parse(["scrapctl"].into_iter().chain(line.split(' ')));
    for (familiar, ours) in [
        ("nodes -o json", "node ls -o json"),
        ("cluster list", "node ls"),
        ("inspect web", "info web"),
        ("ps -a", "ls"),
        ("compose check -f a -f b", "compose check a b"),
        ("compose -f a -f b check", "compose check a b"),
        ("exec -it web ls -o json", "exec --tty web -- ls -o json"),
        ("launch --image a web -p 80 -e A=b", "launch --image a web --publish 80 --env A=b"),
        ("secret rm key --yes", "secret rm key"),
    ] {
        assert_eq!(
            format!("{:?}", parse(familiar).unwrap()),
            format!("{:?}", parse(ours).unwrap())
        );
    }
    assert_eq!(parse("version").unwrap_err().kind(), ErrorKind::DisplayVersion);
    for (familiar, ours) in [
        ("run -d nginx", "scrapctl launch --image"),
        ("compose -f a up -d", "scrapctl apply -f"),
        ("compose logs -f", "scrapctl logs"),
        ("compose config", "scrapctl compose check"),
        ("compose -f a -f b", "unexpected argument"),
        ("pull nginx:1.29", "scrapctl update"),
        ("pull web:/etc", "<FILE>"),
        ("status web", "scrapctl info"),
    ] {
        let error = parse(familiar).unwrap_err().to_string();
        assert!(error.contains(ours), "{familiar}: {error}");
    }
    let wrong = parse("move web ben").unwrap_err().to_string();
    assert!(wrong.contains("scrapctl migrate web --to"), "{wrong}");
    assert!(!parse("man a b").unwrap_err().to_string().contains("for example"));
    // A translation must not hide one of our own commands.
    let similar = familiar::SIMILAR.iter().flat_map(|(commands, _)| commands.iter());
    for command in similar.chain(familiar::SAME.iter().map(|(command, _)| command)) {
        let words = ["scrapctl"].into_iter().chain(command.split(' '));
        let kind = ScrapctlArgs::try_parse_from(words).unwrap_err().kind();
        assert_eq!(kind, ErrorKind::InvalidSubcommand, "{command}");
    }
}

#[test]
fn exec_passes_arguments_after_double_dash_to_program() {
    let cli = ScrapctlArgs::try_parse_from([
        "scrapctl", "exec", "web", "--", "ls", "-o", "json", "--help",
    ]);
    match cli.unwrap().command {
        super::ScrapctlCommand::Exec(args) => {
            assert_eq!(args.command, ["ls", "-o", "json", "--help"])
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn help_can_be_written_as_a_command() {
    for (line, expected) in [
        ("help", "--help"),
        ("help node drain", "node drain --help"),
        ("node help drain", "node drain --help"),
        ("--timeout 5s --quiet help apply", "--timeout 5s --quiet apply --help"),
        ("--context help ls", "--context help ls"),
        ("ls help", "ls help"),
        ("info help", "info help"),
        ("exec web -- help", "exec web -- help"),
    ] {
        let words =
            |line: &str| ["scrapctl"].into_iter().chain(line.split(' ')).map(Into::into).collect();
        assert_eq!(super::help_as_option(words(line)), words(expected), "{line}");
    }
}

#[test]
fn snapshot_is_removed_by_its_grain_and_name() {
    let targets = |target| {
        let cli = ScrapctlArgs::try_parse_from(["scrapctl", "delete", target]).ok()?;
        match cli.command {
            super::ScrapctlCommand::Rm(args) => Some(args.targets),
            other => panic!("{other:?}"),
        }
    };
    let removed = |snapshot: Option<&str>| {
        let (grain, snapshot) = ("web".parse().unwrap(), snapshot.map(str::to_owned));
        Some(vec![super::Removed { grain, snapshot }])
    };
    assert_eq!(targets("web"), removed(None));
    assert_eq!(targets("web@before"), removed(Some("before")));
    assert_eq!((targets("web@"), targets("@before")), (None, None));
}

#[test]
fn confirm_off_needs_the_name_of_the_node_twice() {
    for line in ["confirm-off bob --yes", "confirm-off --yes bob", "confirm-off bob -y"] {
        let words = ["scrapctl", "node"].into_iter().chain(line.split(' '));
        assert!(ScrapctlArgs::try_parse_from(words).is_err(), "{line}");
    }
}

#[test]
fn quantities_need_their_units() {
    let error = |args: &[&str]| ScrapctlArgs::try_parse_from(args).unwrap_err().to_string();
    let memory = error(&["scrapctl", "launch", "process", "web", "--memory", "64", "--", "x"]);
    assert!(memory.contains("it has no unit; write `64MiB`"), "{memory}");
    let timeout = error(&["scrapctl", "status", "--timeout", "5"]);
    assert!(timeout.contains("write `5s` or `5m`"), "{timeout}");
}

/// Values for placeholders: a name, an id, a role, a time, a number, and a path in a snapshot.
const VALUES: [&str; 9] = [
    "example.org",
    "web",
    "01k2x4f7m8n9p0q1r2s3t4v5w6",
    "viewer",
    "10m",
    "65536",
    "web@14:00:/path",
    "80",
    "web:/path",
];

/// Adds the source files below a folder, without tests.
fn add_sources(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if ["tests", "tests.rs"].contains(&name.as_str()) {
            continue;
        }
        if path.is_dir() {
            add_sources(&path, files);
        } else if name.ends_with(".rs") {
            files.push(path);
        }
    }
}

/// Returns whether a command is valid with some values for its placeholders, from the word `from` on.
fn is_valid(words: &mut [String], from: usize) -> bool {
    let is_placeholder = |word: &String| {
        word.contains('{') || word.starts_with(|first: char| first.is_ascii_uppercase())
    };
    let Some(at) = (from..words.len()).find(|at| is_placeholder(&words[*at])) else {
        let parsed = ScrapctlArgs::try_parse_from(words.iter());
        return parsed.map_or_else(|error| error.kind() == ErrorKind::DisplayHelp, |_| true);
    };
    let placeholder = words[at].clone();
    let found = VALUES.iter().any(|value| {
        words[at] = (*value).to_owned();
        is_valid(words, at + 1)
    });
    words[at] = placeholder;
    found
}

/// Users type commands as they are printed. Other texts name commands without backticks.
#[test]
fn commands_in_messages_are_complete() {
    let (root, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), Vec::new());
    for folder in ["schema", "scrapctl/src", "scrapd"] {
        add_sources(&root.join(folder), &mut files);
    }
    let (mut count, mut wrong) = (0, Vec::new());
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        let product = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
        for line in product.lines().filter(|line| !line.trim_start().starts_with("//")) {
            for (at, _) in line.match_indices("`scrapctl ") {
                let Some((command, _)) = line[at + 1..].split_once('`') else { continue };
                let mut words: Vec<String> =
                    command.split_whitespace().map(str::to_owned).collect();
                count += 1;
                if !is_valid(&mut words, 1) {
                    wrong.push(format!("{}: `{command}`", file.display()));
                }
            }
        }
    }
    assert!(count > 50, "only {count} commands were found");
    assert!(wrong.is_empty(), "these commands are incomplete or invalid:\n{}", wrong.join("\n"));
}

#[test]
fn suggested_actions_of_codes_are_complete_commands() {
    use scrap_schema::codes::{ConditionReason, EventCode, FindingCode};
    let events = EventCode::TABLE.iter().map(|row| row.3);
    let findings = FindingCode::TABLE.iter().map(|row| row.3);
    let actions = events.chain(findings).chain(ConditionReason::TABLE.iter().map(|row| row.3));
    let commands: Vec<_> = actions.filter_map(|it| Some(&it[it.find("scrapctl ")?..])).collect();
    assert!(commands.len() > 50, "{commands:?}");
    for command in commands {
        let mut words: Vec<String> = command.split(' ').map(str::to_owned).collect();
        assert!(is_valid(&mut words, 1), "{command}");
    }
}
