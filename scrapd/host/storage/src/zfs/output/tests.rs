//! Tests with real output of OpenZFS and zfs-fuse.

use super::*;

fn cause_of(message: &str) -> Cause {
    parse_error("zfs test", message, "tank/scrap")
}

macro_rules! assert_cause {
    ($message:expr, $pattern:pat) => {
        let cause = cause_of($message);
        assert!(matches!(cause, $pattern), "{}: {cause:?}", $message);
    };
}

#[test]
fn error_messages_are_converted_to_causes() {
    assert_cause!("cannot open 'nope': no such pool", Cause::PoolMissing { .. });
    assert_cause!("cannot create 'nope/a': no such pool 'nope'", Cause::PoolMissing { .. });
    assert_cause!("cannot open 'ta/nope': dataset does not exist", Cause::Missing);
    assert_cause!("could not find any snapshots to destroy; check snapshot names.", Cause::Missing);
    assert_cause!("cannot create 'ta/a': dataset already exists", Cause::Exists);
    assert_cause!("cannot create snapshot 'ta/a@s1': dataset already exists", Cause::Exists);
    assert_cause!("cannot destroy 'ta/a@s': dataset is busy", Cause::Busy(_));
    assert_cause!("cannot unmount 'W/mnt/a': pool or dataset is busy", Cause::Busy(_));
    assert_cause!("cannot unmount '/mnt/a': Device busy", Cause::Busy(_));
    assert_cause!(
        "cannot destroy snapshot ta/a@s1: it's being held. Run 'zfs holds -r ta/a@s1' to see holders.",
        Cause::Held(_)
    );
    assert_cause!(
        "cannot destroy 'ta/a': filesystem has dependent clones\nuse '-R' to destroy the following datasets:\nta/cl",
        Cause::Held(_)
    );
    assert_cause!("cannot receive new filesystem stream: out of space", Cause::NoSpace);
    assert_cause!(
        "cannot receive new filesystem stream: destination pb/qq space quota exceeded.",
        Cause::NoSpace
    );
    assert_cause!(
        "cannot set property for 'ta/a': size is greater than available space",
        Cause::NoSpace
    );
    assert_cause!("cannot receive new filesystem stream: incomplete stream", Cause::BadStream(_));
    assert_cause!("cannot receive: invalid stream (bad magic number)", Cause::BadStream(_));
    assert_cause!("cannot receive: invalid backup stream", Cause::BadStream(_));
    assert_cause!("cannot receive: failed to read from stream", Cause::BadStream(_));
    assert_cause!(
        "cannot receive new filesystem stream: checksum mismatch or incomplete stream.\nPartially received snapshot is saved.",
        Cause::BadStream(_)
    );
    assert_cause!(
        "cannot receive incremental stream: destination pb/s has been modified\nsince most recent snapshot",
        Cause::Diverged { .. }
    );
    assert_cause!(
        "cannot receive incremental stream: most recent snapshot of pb/s does not\nmatch incremental source",
        Cause::Diverged { .. }
    );
    assert_cause!("cannot create 'tank/a': permission denied", Cause::Permission(_));
    assert_cause!("cannot create 'tank/a': pool is read-only", Cause::ReadOnly(_));
    assert_cause!("cannot open 'tank': pool I/O is currently suspended", Cause::Suspended(_));
}

#[test]
fn error_omits_the_usage_text() {
    let text = "bad property list: invalid property 'clones'\nusage:\n\tget [-rHp]\n\nmany lines";
    let Cause::Program { program, message } = cause_of(text) else { panic!() };
    assert_eq!(program, "zfs test");
    assert_eq!(message, "bad property list: invalid property 'clones'");
}

#[test]
fn properties_are_parsed_and_incomplete_rows_skipped() {
    let out = "ta/a\tguid\t10333124164705536841\t-\nta/a\tquota\t0\tdefault\n\
               ta/a\tscrap:z\tsecond\nline\tlocal\nta/a\tscrap:role\towner\tlocal\n\
               ta/a@1\tscrap:role\towner\tinherited from ta/a\n";
    let all = parse_properties(out);
    assert_eq!(all["ta/a"]["guid"].value, "10333124164705536841");
    assert!(all["ta/a"]["scrap:role"].is_local && !all["ta/a@1"]["scrap:role"].is_local);
    assert!(!all["ta/a"].contains_key("scrap:z"), "an incomplete row is skipped");
    assert_eq!(
        (parse_number("294912"), parse_number("-"), parse_number("none")),
        (Some(294_912), None, None)
    );
}

#[test]
fn estimated_size_of_a_stream_is_parsed() {
    assert_eq!(parse_estimate("full\tta/a@1\t13650376\nsize\t13650376\n"), Some(13_650_376));
    assert_eq!(
        parse_estimate("incremental\tta/a@1\tta/a@2\t3156120\nsize\t3156120\n"),
        Some(3_156_120)
    );
    assert_eq!(parse_estimate("nothing"), None);
}

#[test]
fn guids_of_a_resume_token_are_parsed() {
    let out = "resume token contents:\nnvlist version: 0\n\tobject = 0x7\n\toffset = 0x3a0000\n\
               \tbytes = 0x3c4688\n\ttoguid = 0x8a34001cb1cfc087\n\ttoname = ta/a@1\n";
    assert_eq!(parse_token_guids(out), (None, Some(0x8a34_001c_b1cf_c087)));
    let more = format!("{out}\tfromguid = 0x1\n");
    assert_eq!(parse_token_guids(&more).0, Some(1));
}
