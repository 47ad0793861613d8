//! Golden test for the table and the details of policies.

use expect_test::expect;

use super::{PLAIN, table};
use crate::render::policies;
use crate::values::policy;

#[test]
fn policies_render_as_table_and_in_detail() {
    let mut manual = policy("by-hand");
    manual.spec.failover.mode = scrap_schema::spec::FailoverMode::Manual;
    manual.spec.replicate.copies = 1;
    manual.spec.replicate.spread = None;
    let all = [policy("standard"), manual];
    table(
        &policies::grid(&all, PLAIN),
        false,
        expect![[r#"
        NAME      EVERY  COPIES  SPREAD  ALERT  FAILOVER  AFTER  MAX-LOSS  KEEP
        standard    15s       2  zone       2m  auto         3m       60s  12 last, 48 hourly, 14 daily
        by-hand     15s       1  –          2m  manual       3m       60s  12 last, 48 hourly, 14 daily
    "#]],
    );
    expect![[r#"
        standard
          replicate   2 copies, spread over `zone`, at most 15 s behind; alarm after 2 min
          failover    automatic if the node is unresponsive for 3 min and at most 60 s of writes would be lost
          snapshots   the last 12, one for each of 48 hours and 14 days
          backups     as in policy standard; by default nightly, to all targets
    "#]]
    .assert_eq(&policies::info(&all[0], PLAIN));
    expect![[r#"
        by-hand
          replicate   1 copy, at most 15 s behind; alarm after 2 min
          failover    only manually, with `scrapctl failover GRAIN`
          snapshots   the last 12, one for each of 48 hours and 14 days
          backups     as in policy standard; by default nightly, to all targets
    "#]]
    .assert_eq(&policies::info(&all[1], PLAIN));
}
