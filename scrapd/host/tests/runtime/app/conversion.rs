//! The conversion of a database, with scripts in place of PostgreSQL.

use scrap_host::app::previous_image;

use super::*;

mod contained_tests {
    super::contained! {
        conversion_follows_the_entrypoint_and_skips_its_init_scripts
    }
}

/// The new version keeps its data below `PGDATA`.
const ENTRYPOINT: &str = r#"[ "$PG_MAJOR" = 17 ] || PGDATA=$PGDATA/$PG_MAJOR
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  busybox mkdir -p "$PGDATA" && cd "$PGDATA" && echo "$PG_MAJOR" >PG_VERSION && echo "major = $PG_MAJOR" >postgresql.conf
  cat /docker-entrypoint-initdb.d/* >rows
fi
echo "$PGDATA" >/dev/shm/directory
trap 'exit 0' INT TERM; sleep 1000 & wait"#;
const CLIENTS: [(&str, &str); 5] = [
    ("pg_isready", "test -s /dev/shm/directory"),
    ("pg_dumpall", "cat $(cat /dev/shm/directory)/rows"),
    (
        "psql",
        "case $* in *ALL*) echo 'major|' ;; *SHOW*) cat /dev/shm/directory ;; *) cat >>$(cat /dev/shm/directory)/rows ;; esac",
    ),
    ("vacuumdb", "true"),
    ("sed", r#"exec busybox sed "$@""#),
];

async fn conversion_follows_the_entrypoint_and_skips_its_init_scripts() {
    let service = |major: u32, volume: &str, directory: &str| {
        let env = [format!("PG_MAJOR={major}"), format!("PGDATA={directory}")];
        json!({
            "command": script(ENTRYPOINT),
            "mounts": [{"kind": "volume", "source": "db", "target": "/pg"}],
            "health": {"command": ["pg_isready"], "every": "100ms", "retries": 1000},
            "config": {"Env": env, "Volumes": {volume: {}}},
        })
    };
    // The old image has its data in a volume of its own, inside that of the project.
    let services =
        json!({"db": service(17, "/pg/data", "/pg/data"), "new": service(18, "/pg", "/pg/new")});
    let mut bench = AppBench::new(services).await;
    for image in ["db", "new"] {
        bench.add_file(image, "/docker-entrypoint-initdb.d/first", &format!("row of {image}\n"));
        for (name, text) in CLIENTS {
            let path =
                bench.add_file(image, &format!("/bin/{name}"), &format!("#!/bin/sh\n{text}"));
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
    }
    bench.plan.app.services.remove("new");
    let new = bench.plan.images.remove("new").unwrap();
    bench.start_and_wait(1).await;
    bench.stop().await;
    let old = bench.plan.images.insert("db".to_owned(), new).unwrap();
    bench.plan.images.insert(previous_image("db"), old);
    bench.plan.conversions = bench.plan.app.services.clone();
    bench.start_and_wait(2).await;
    bench.change("restart", "db").await;
    let read = "cd /pg/new/18; cat rows; grep -c major postgresql.conf";
    assert_eq!(bench.shell("db", read).await, "row of db\n2\n");
    bench.stop().await;
}
