//! Measures applications beside skopeo, umoci and Docker: the pull of an image, the start of three services, and the
//! memory of their runtime. The lab has one node without ZFS, because Docker cannot use zfs-fuse.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::docker::{GRAIN, build_template, sh};
use scrap_tests::platform::web_site::NETWORK;
use scrap_tests::platform::{Lab, LabSpec, SOON};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::median;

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
    let spec = LabSpec::default().option("--nodes", "1").option("--datasets", "dir");
    let lab = Lab::start(spec).await?;
    lab.apply(NETWORK).await?;
    lab.launch_docker(&template).await?;
    let mut registry = start_registry(&lab).await?;
    start(&lab).await?;
    sh(&lab.dir, &format!("mkdir system && tar -C system -xf {}", template.display())).await?;
    for megabytes in [megabytes / 10, megabytes] {
        pull(&lab, megabytes).await?;
    }
    println!("load average: {}", fs::read_to_string("/proc/loadavg")?.trim());
    registry.kill().await?;
    lab.end().await
}

async fn start_registry(lab: &Lab) -> anyhow::Result<Child> {
    fs::write(lab.dir.join("registry.yaml"), REGISTRY)?;
    let mut command = Command::new("docker-registry");
    command.args(["serve", "registry.yaml"]).current_dir(&lab.dir).kill_on_drop(true);
    let registry = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let push = format!("{PUSH} oci:image:1 {LIBRARY}/web:1");
    wait_for(SOON, "the registry has the image", async || sh(&lab.dir, &push).await.map(Some))
        .await?;
    Ok(registry)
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

/// Measures `launch` with an image that the node lacks. Its time includes the start of the grain.
async fn pull(lab: &Lab, megabytes: u64) -> anyhow::Result<()> {
    let (bytes, files) = push_image(lab, megabytes).await?;
    let plain = format!(
        "cd {}; skopeo --insecure-policy copy --src-tls-verify=false {LIBRARY}/large:{megabytes} oci:copy{megabytes}:1
         umoci unpack --image copy{megabytes}:1 root{megabytes}",
        lab.dir.display()
    );
    lab.sh("ada", "sync -f /var/lib/scrap-lab").await?;
    let began = Instant::now();
    lab.sh("ada", &plain).await?;
    let plain = began.elapsed().as_secs_f64();
    lab.sh("ada", "sync -f /var/lib/scrap-lab").await?;
    let launch = format!(
        "scrapctl launch --image large:{megabytes} large{megabytes} --publish 80 --disk 1GiB"
    );
    let (began, mut unpacker) = (Instant::now(), 0.0_f64);
    let watch = async {
        while let Ok(peak) = memory(lab, &["unpack-image"], "status", "VmHWM:") {
            unpacker = unpacker.max(peak);
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        launched = lab.sh("client", &launch) => drop(launched?),
        () = watch => anyhow::bail!("cannot list the processes of the node"),
    }
    let own = began.elapsed().as_secs_f64();
    println!(
        "pull and unpack of {} MB in {files} files: {own:.1} s until the grain runs; `skopeo copy` and \
         `umoci unpack`: {plain:.1} s; ratio {:.2}. Peak memory: scrapd {:.0} MiB, its child {unpacker:.0} MiB",
        bytes / 1_000_000,
        own / plain,
        memory(lab, &["scrapd"], "status", "VmHWM:")?
    );
    Ok(())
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
    lab.ctl(&["rm", "--purge", "--yes", GRAIN, "three"]).await.map(drop)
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
