//! Measures applications beside Docker in a grain: the pull of an image with its first start, the disk space of its
//! services, the start of three services with the memory of their runtime, and a move. The labs have no ZFS, because
//! Docker cannot use zfs-fuse.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::docker::{GRAIN, build_template, sh};
use scrap_tests::platform::watcher::Watcher;
use scrap_tests::platform::web_site::{NETWORK, WebServer, WebSite};
use scrap_tests::platform::{Lab, LabSpec, SOON};
use tokio::process::{Child, Command};
use tokio::time::Instant;

use crate::median;

mod book;

/// The variable with the unpacked size of the large image, in MB.
const SIZE: &str = "SCRAP_BENCH_IMAGE_MB";
const ROUNDS: usize = 5;
/// The nodes of a lab ask this port of its client instead of `docker.io`.
const REGISTRY: &str =
    "version: 0.1\nstorage: {filesystem: {rootdirectory: blobs}}\nhttp: {addr: ':5000'}\n";
const LIBRARY: &str = "docker://10.99.0.250:5000/library";
const PUSH: &str = "skopeo --insecure-policy copy --dest-tls-verify=false";
const PORTS: [u16; 3] = [8081, 8082, 8083];

pub(crate) async fn image() -> anyhow::Result<()> {
    let megabytes: u64 = std::env::var(SIZE).map_or(Ok(1000), |it| it.parse()).context(SIZE)?;
    let template = build_template().await?;
    book::build_images(None).await?;
    let (lab, mut registry) = start_lab("1").await?;
    let docker = launch_docker(&lab, &template).await?;
    sh(&lab.dir, &format!("{PUSH} oci:image:1 {LIBRARY}/web:1")).await?;
    let restart = book::restart_with_docker(&lab, &docker).await?;
    start(&lab).await?;
    lab.ctl(&["start", GRAIN]).await?;
    lab.wait_for_output(
        &["exec", GRAIN, "--", "docker", "compose", "-f", "/srv/compose.yaml", "down"],
        "",
    )
    .await?;
    sh(&lab.dir, &format!("mkdir system && tar -C system -xf {}", template.display())).await?;
    for size_and_address in [(megabytes / 10, 21), (megabytes, 22)] {
        pull(&lab, &docker, size_and_address).await?;
    }
    registry.kill().await?;
    lab.end().await?;
    let (lab, mut registry) = start_lab("2").await?;
    let moved = book::migrate(&lab).await?;
    println!(
        "move of web server, PostgreSQL and Redis: median {moved:.2} s without an answer; `docker compose restart`: \
         {restart:.2} s; ratio {:.2}",
        moved / restart
    );
    println!("load average: {}", fs::read_to_string("/proc/loadavg")?.trim());
    registry.kill().await?;
    lab.end().await
}

/// Starts a lab, and a registry with the images of the example `book`.
async fn start_lab(nodes: &str) -> anyhow::Result<(Lab, Child)> {
    let lab =
        Lab::start(LabSpec::default().option("--nodes", nodes).option("--datasets", "dir")).await?;
    lab.apply(NETWORK).await?;
    fs::write(lab.dir.join("registry.yaml"), REGISTRY)?;
    let mut command = Command::new("docker-registry");
    command.args(["serve", "registry.yaml"]).current_dir(&lab.dir).kill_on_drop(true);
    let registry = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let push = async || book::build_images(Some("127.0.0.1:5000")).await.map(Some);
    wait_for(SOON, "the registry has the images", push).await?;
    Ok((lab, registry))
}

/// Launches Docker with the registry of the lab in place of Docker Hub. Returns the client for its port 80.
async fn launch_docker(lab: &Lab, template: &Path) -> anyhow::Result<WebSite> {
    let mut site = WebSite::new(GRAIN, WebServer::Busybox, 0)?;
    site.address = lab.launch_docker(template).await?.parse()?;
    let script = r#"scrapctl get grain docker -o json |
          jq '{apiVersion, kind, metadata: {name: "docker"}, spec: (.spec | .egress = [{to: "any"}] | .ingress += [{port: 80}])}' |
          scrapctl apply -f -
        echo '{"registry-mirrors": ["http://10.99.0.250:5000"], "insecure-registries": ["10.99.0.250:5000"]}' |
          scrapctl exec docker -- sh -c 'touch /etc/service/nginx/down && mkdir -p /etc/docker && cat >/etc/docker/daemon.json'
        scrapctl restart docker"#;
    lab.sh("client", script).await?;
    lab.wait_for_output(&["exec", GRAIN, "--", "docker", "info"], "10.99.0.250").await?;
    Ok(site)
}

/// Pushes the web server with four more layers, which have files of Debian. Returns their size and their number.
async fn push_image(lab: &Lab, megabytes: u64) -> anyhow::Result<(u64, u64)> {
    let quarter = megabytes * 250_000;
    let script = format!(
        "find system -type f -printf '%s %P\\n' | sort -k 2 |
           awk 'sum + $1 <= {quarter} {{ sum += $1; sub(/[^ ]* /, \"\"); print }}' >list
         umoci tag --image image:1 large
         for layer in 1 2 3 4; do
           tar -C system --verbatim-files-from --hard-dereference -T list --transform s,^,{megabytes}-$layer/, -cf layer.tar
           umoci raw add-layer --image image:large layer.tar
         done
         {PUSH} oci:image:large {LIBRARY}/large:{megabytes} >&2
         stat -c %s layer.tar; wc -l <list"
    );
    let text = sh(&lab.dir, &script).await?;
    let (bytes, files) = text.trim().split_once('\n').context("the script printed no sizes")?;
    Ok((4 * bytes.parse::<u64>()?, 4 * files.parse::<u64>()?))
}

/// Measures the first start of a project whose image has to be pulled, and the disk space of further services.
async fn pull(lab: &Lab, docker: &WebSite, (megabytes, host): (u64, u8)) -> anyhow::Result<()> {
    let (bytes, files) = push_image(lab, megabytes).await?;
    let site = WebSite::new(&format!("large{megabytes}"), WebServer::Busybox, host)?;
    let file = lab.dir.join("compose.yaml").display().to_string();
    let project = format!(
        "name: {}\nx-scrap: {{network: {{name: lan, address: {}}}}}\nservices:\n  \
         a: {{image: 'large:{megabytes}', ports: ['80:80']}}\n",
        site.name, site.address
    );
    // With the name of a mirrored registry, Docker would also wait for name servers that the lab lacks.
    fs::write(&file, project.replace("'large:", "'10.99.0.250:5000/library/large:"))?;
    lab.ctl(&["push", &file, "docker:/srv/large.yaml"]).await?;
    fs::write(&file, &project)?;
    let compose = "scrapctl exec docker -- docker compose -f /srv/large.yaml";
    let plain = time_until_answer(lab, docker, &format!("{compose} up --detach")).await?;
    lab.sh("client", &format!("{compose} down --rmi all")).await?;
    let before = disk(lab).await?;
    let own = time_until_answer(lab, &site, &format!("scrapctl apply -f {file}")).await?;
    println!(
        "pull and first start of {} MB in {files} files: {own:.1} s until it answers; Docker: {plain:.1} s; \
         ratio {:.2}. Peak memory of scrapd: {:.0} MiB",
        bytes / 1_000_000,
        own / plain,
        memory(lab, &["scrapd"], "status", "VmHWM:")?
    );
    let one = disk(lab).await? - before;
    let more = ["b", "c", "d"].map(|name| format!("  {name}: {{image: 'large:{megabytes}'}}\n"));
    fs::write(&file, project + &more.concat())?;
    lab.ctl(&["apply", "-f", &file]).await?;
    let four = disk(lab).await? - before;
    println!(
        "   disk for four services of it: {four:.1} MB; for one: {one:.1} MB; ratio {:.3}",
        four / one
    );
    // Its files stay, so that no removal runs during the next measurement.
    lab.ctl(&["stop", &site.name]).await.map(drop)
}

/// Runs a script on the client. Returns the seconds until the site answers.
async fn time_until_answer(lab: &Lab, site: &WebSite, script: &str) -> anyhow::Result<f64> {
    lab.sh("ada", "sync -f /var/lib/scrap-lab").await?;
    let (watcher, began) = (Watcher::start(site), Instant::now());
    lab.sh("client", script).await?;
    let answer = wait_for(SOON, "the service answers", async || Ok(watcher.first_answer())).await?;
    Ok((answer - began).as_secs_f64())
}

/// Returns the MB that the node uses for images and writable layers.
async fn disk(lab: &Lab) -> anyhow::Result<f64> {
    let images = lab.dir.join("nodes/ada/data/images");
    let text = lab.sh("ada", &format!("sync && du -sxB1 {} | cut -f 1", images.display())).await?;
    Ok(text.trim().parse::<f64>()? / 1e6)
}

/// Measures the same compose file as an application and with Docker, which starts its containers when it starts.
async fn start(lab: &Lab) -> anyhow::Result<()> {
    let service =
        |port| format!("  s{port}: {{image: 'web:1', restart: always, ports: ['{port}:80']}}\n");
    let resources = "x-scrap: {resources: {cpu: 2, memory: 1GiB, disk: 1GiB}}";
    let file = lab.dir.join("compose.yaml").display().to_string();
    fs::write(
        &file,
        format!("name: three\n{resources}\nservices:\n{}", PORTS.map(service).concat()),
    )?;
    lab.ctl(&["push", &file, "docker:/srv/compose.yaml"]).await?;
    lab.ctl(&["exec", GRAIN, "--", "docker", "compose", "-f", "/srv/compose.yaml", "up", "-d"])
        .await?;
    lab.ctl(&["stop", GRAIN]).await?;
    lab.ctl(&["apply", "-f", &file]).await?;
    lab.ctl(&["stop", "three"]).await?;
    let (mut own, mut docker) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        own.push(start_once(lab, "three", &["supervise", "crun"]).await?);
        let programs = ["dockerd", "containerd", "containerd-shim-runc-v2", "docker-proxy"];
        docker.push(start_once(lab, GRAIN, &programs).await?);
    }
    let [(own_time, own_memory), (time, memory)] = [own, docker].map(|rounds| {
        let (times, memory) = rounds.into_iter().unzip();
        (median(times), median(memory))
    });
    println!(
        "start of three services until all answer: median {own_time:.2} s; Docker with compose in a grain: \
         {time:.2} s; ratio {:.2}",
        own_time / time
    );
    println!(
        "memory (PSS) of supervisor and runtime: {own_memory:.1} MiB; Docker: {memory:.1} MiB; ratio {:.2}",
        own_memory / memory
    );
    lab.ctl(&["rm", "--purge", "--yes", "three"]).await.map(drop)
}

/// Starts and stops a grain. Returns the seconds until all ports answer, and the memory of these programs in MiB.
async fn start_once(lab: &Lab, grain: &str, programs: &[&str]) -> anyhow::Result<(f64, f64)> {
    let address = lab.api.grain(grain).await?.status.address.context("it has no address")?;
    let http = scrap_wire::plain_client().connect_timeout(Duration::from_millis(50));
    let http = http.timeout(Duration::from_secs(1)).build()?;
    let began = Instant::now();
    let answers = async {
        for port in PORTS {
            let get =
                async || Ok(Some(http.get(format!("http://{address}:{port}/")).send().await?));
            wait_for(SOON, "the service answers", get).await?;
        }
        anyhow::Ok(began.elapsed().as_secs_f64())
    };
    let start = ["start", grain];
    let (started, time) = tokio::join!(lab.ctl_with_input(&start, ""), answers);
    started?.into_stdout()?;
    let used = memory(lab, programs, "smaps_rollup", "Pss:")?;
    lab.ctl(&["stop", grain]).await?;
    Ok((time?, used))
}

/// Returns the sum of a field in a file of `/proc`, in MiB. A process of the node counts if its program or its first
/// argument has one of these names.
fn memory(lab: &Lab, names: &[&str], file: &str, field: &str) -> anyhow::Result<f64> {
    let record = fs::read_to_string(lab.dir.join("machines/ada.inner"))?;
    let pid = record.split(' ').next().context("the record of the machine contains no pid")?;
    let kibibytes = |process: PathBuf| {
        let words = fs::read_to_string(process.join("cmdline")).ok()?;
        let (program, argument) =
            (fs::read_link(process.join("exe")).ok()?, words.split('\0').nth(1));
        names.iter().find(|name| program.ends_with(name) || argument == Some(name))?;
        let text = fs::read_to_string(process.join(file)).ok()?;
        let value = text.lines().find_map(|line| line.strip_prefix(field))?;
        value.trim_end_matches("kB").trim().parse::<f64>().ok()
    };
    let processes = fs::read_dir(format!("/proc/{pid}/root/proc"))?.flatten();
    Ok(processes.filter_map(|entry| kibibytes(entry.path())).sum::<f64>() / 1024.0)
}
