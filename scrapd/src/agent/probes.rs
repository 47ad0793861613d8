//! Runs the health checks of a grain once. Checks by TCP and HTTP test every address of the grain.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use scrap_host::runtime::any::AnyRuntime;
use scrap_host::runtime::{Activity, Exec, Listener, Runtime, ServiceState};
use scrap_schema::id::GrainId;
use scrap_schema::spec::app::ALL_SERVICES;
use scrap_schema::spec::{Health, Probe};
use scrap_schema::unit::Span;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::local::agent_state::update::CheckFailure;
use crate::logging::chain;

/// Time limit for an address that has not answered yet.
const FIRST_ANSWER: Span = Span::from_secs(1);
/// Time limit for a connection to such an address after another one has refused. The IPv6 address of a container drops
/// packets for two seconds after its start, in which the service usually begins to answer at the other one.
const FURTHER_CONNECTION: Duration = Duration::from_millis(20);
/// Maximum length of a text that the grain determines.
pub(super) const WORD_MAX: usize = 80;
/// Stands for the address of a check that makes no connection.
const WITHOUT_CONNECTION: [IpAddr; 1] = [IpAddr::V4(Ipv4Addr::LOCALHOST)];
/// Error of a check that connects to a container without a network. The same port of the node belongs to other
/// programs.
const NO_ADDRESS: &str = "the grain has no network; use a `listen` check instead";

/// The services of a grain, or why its init has not reported them.
type Services = Result<Vec<ServiceState>, String>;

/// Where a check is run.
struct Scope<'a> {
    addresses: &'a [IpAddr],
    /// Whether the check continues after an address has answered.
    all_addresses: bool,
    limit: Span,
}

/// Why a check has failed at one address.
enum Miss {
    /// No connection was opened. The service may use another address.
    Unreachable(String),
    Failed(String),
}

/// Runs the checks of one run of a grain.
pub(super) struct Prober {
    grain: GrainId,
    /// Whether connections are opened inside the network of the grain, and not through its interface.
    pub(super) from_inside: bool,
    /// Whether the last check has found a service of an application that has failed for good.
    pub(super) has_failed_service: bool,
    /// The checks that have succeeded, with the address. From then on, they must succeed at this address.
    answered: BTreeSet<(String, IpAddr)>,
}

impl Prober {
    pub(super) fn new(grain: GrainId) -> Self {
        Self { grain, from_inside: false, has_failed_service: false, answered: BTreeSet::new() }
    }

    /// Forgets which addresses have answered, because a service was restarted. It may have another configuration.
    pub(super) fn forget_addresses(&mut self) {
        self.answered.clear();
    }

    /// Runs all checks one after the other. All of them must succeed. Without `all_addresses`, a check ends at the
    /// first address that answers.
    ///
    /// # Errors
    /// Returns the error of the first check that failed, and the service that the check names.
    pub(super) async fn check(
        &mut self,
        runtime: &AnyRuntime,
        addresses: &[IpAddr],
        health: &Health,
        all_addresses: bool,
    ) -> Result<(), CheckFailure> {
        // One query is enough for all checks of services.
        let services = match health.each().any(|probe| matches!(probe, Probe::Service(_))) {
            true => list_services(runtime, self.grain, health.timeout).await,
            false => Ok(Vec::new()),
        };
        let all = services.as_ref().ok().and_then(|services| find_service(services, ALL_SERVICES));
        self.has_failed_service = all.is_some_and(|all| all.activity == Activity::Failed);
        for probe in health.each() {
            let addresses: &[IpAddr] = match probe {
                Probe::Tcp(_) | Probe::Http(_) => addresses,
                Probe::Exec(_) | Probe::Listen(_) | Probe::Service(_) => &WITHOUT_CONNECTION,
            };
            let scope = Scope { addresses, all_addresses, limit: health.timeout };
            let result = self.check_addresses(runtime, scope, probe, &services).await;
            result.map_err(|why| CheckFailure {
                why: format!("{}: {why}", describe(probe)),
                service: probe.restarts().map(str::to_owned),
                is_service_unknown: lacks_service(&services, probe),
            })?;
        }
        Ok(())
    }

    /// Runs one check at several addresses. One of them must answer, because a service can listen on IPv4 only or on
    /// IPv6 only. With `all_addresses`, so must each one that has answered before.
    async fn check_addresses(
        &mut self,
        runtime: &AnyRuntime,
        scope: Scope<'_>,
        probe: Probe<'_>,
        services: &Services,
    ) -> Result<(), String> {
        let key = |address: IpAddr| (describe(probe), address);
        let mut addresses = scope.addresses.to_vec();
        addresses.sort_by_key(|address| !self.answered.contains(&key(*address)));
        let (mut has_answer, mut unreachable, mut failed) = (false, None, None);
        for address in addresses {
            let has_answered = self.answered.contains(&key(address));
            let must_answer = scope.all_addresses && has_answered;
            let limit = if has_answer && !must_answer {
                scope.limit.min(FIRST_ANSWER)
            } else {
                scope.limit
            };
            let is_further = unreachable.is_some() && !has_answered;
            let check = self.probe_once(runtime, (address, is_further), probe, services);
            let result = tokio::time::timeout(Duration::from_millis(limit.ms()), check).await;
            let (first, why) = match result {
                Ok(Ok(())) => {
                    self.answered.insert(key(address));
                    has_answer = true;
                    if scope.all_addresses { continue } else { break }
                }
                Ok(Err(Miss::Unreachable(why))) => (&mut unreachable, why),
                Ok(Err(Miss::Failed(why))) => (&mut failed, why),
                Err(_) => (&mut failed, format!("no answer within {limit}")),
            };
            let why = add_address(probe, why, address);
            if must_answer {
                return Err(why);
            }
            first.get_or_insert(why);
        }
        if has_answer {
            return Ok(());
        }
        Err(failed.or(unreachable).unwrap_or_else(|| NO_ADDRESS.to_owned()))
    }

    async fn probe_once(
        &self,
        runtime: &AnyRuntime,
        (address, is_further): (IpAddr, bool),
        probe: Probe<'_>,
        services: &Services,
    ) -> Result<(), Miss> {
        let connect = async |port| {
            self.connect(runtime, address, port, is_further).await.map_err(Miss::Unreachable)
        };
        let result = match probe {
            Probe::Tcp(tcp) => return connect(tcp.port).await.map(drop),
            Probe::Http(http) => {
                let stream = connect(http.port).await?;
                http_answers(stream, SocketAddr::new(address, http.port), &http.path).await
            }
            Probe::Exec(check) => run_command(runtime, self.grain, &check.command).await,
            Probe::Listen(check) => check_listener(runtime, self.grain, check.port, None).await,
            Probe::Service(check) => check_service(services, &check.name),
        };
        result.map_err(Miss::Failed)
    }

    async fn connect(
        &self,
        runtime: &AnyRuntime,
        address: IpAddr,
        port: u16,
        is_further: bool,
    ) -> Result<TcpStream, String> {
        if self.from_inside {
            let connected = runtime.connect(self.grain, port, vec![address]).await;
            return connected.map_err(|error| chain(&error.cause));
        }
        // A connection to a loopback address must reach a program of the grain. All other addresses belong to it.
        if address.is_loopback() {
            check_listener(runtime, self.grain, port, Some(address)).await?;
        }
        let limit = if is_further { FURTHER_CONNECTION } else { Duration::MAX };
        let connected = tokio::time::timeout(limit, TcpStream::connect((address, port))).await;
        connected.map_err(io::Error::from).flatten().map_err(|error| error.to_string())
    }
}

/// Returns the name of a check for its errors.
fn describe(probe: Probe<'_>) -> String {
    match probe {
        Probe::Tcp(tcp) => format!("tcp port {}", tcp.port),
        Probe::Http(http) => format!("http port {} {}", http.port, http.path),
        Probe::Exec(exec) => {
            format!("exec {}", exec.command.first().map_or("", String::as_str))
        }
        Probe::Listen(listen) => format!("listen port {}", listen.port),
        Probe::Service(all) if all.name == ALL_SERVICES => "services".to_owned(),
        Probe::Service(service) => format!("service {}", service.name),
    }
}

/// Adds the address that has failed, if the check uses an address of the grain.
fn add_address(probe: Probe<'_>, why: String, address: IpAddr) -> String {
    match probe {
        Probe::Tcp(_) | Probe::Http(_) if !address.is_loopback() => format!("{why} at {address}"),
        Probe::Tcp(_) | Probe::Http(_) | Probe::Exec(_) | Probe::Listen(_) | Probe::Service(_) => {
            why
        }
    }
}

/// Checks that a program of the grain listens on a port.
async fn check_listener(
    runtime: &AnyRuntime,
    grain: GrainId,
    port: u16,
    destination: Option<IpAddr>,
) -> Result<(), String> {
    match runtime.listener(grain, port, destination).await {
        Ok(Listener::Grain) => Ok(()),
        Ok(Listener::NoProgram) => Err("no program listens on it".to_owned()),
        Ok(Listener::OtherProgram) => Err("another program on the node uses this port".to_owned()),
        Err(error) => Err(chain(&error)),
    }
}

async fn list_services(runtime: &AnyRuntime, grain: GrainId, limit: Span) -> Services {
    let query = runtime.services(grain);
    match tokio::time::timeout(Duration::from_millis(limit.ms()), query).await {
        Ok(services) => services.map_err(|error| chain(&error)),
        Err(_) => Err(format!("no answer within {limit}")),
    }
}

/// Finds a service. The names of systemd are also valid without `.service`.
fn find_service<'a>(services: &'a [ServiceState], name: &str) -> Option<&'a ServiceState> {
    let is_it = |known: &str| known == name || known.strip_suffix(".service") == Some(name);
    services.iter().find(|service| is_it(&service.name))
}

/// Returns whether a check names a service that the init of the grain does not know.
fn lacks_service(services: &Services, probe: Probe<'_>) -> bool {
    let Probe::Service(check) = probe else { return false };
    services.as_ref().is_ok_and(|services| find_service(services, &check.name).is_none())
}

/// Checks that the init of a grain reports a service as active.
fn check_service(services: &Services, name: &str) -> Result<(), String> {
    match find_service(services.as_ref().map_err(Clone::clone)?, name) {
        Some(service) if service.activity == Activity::Active => Ok(()),
        Some(all) if name == ALL_SERVICES => Err(all.words.chars().take(5 * WORD_MAX).collect()),
        Some(service) => {
            Err(format!("it is {}", service.words.chars().take(WORD_MAX).collect::<String>()))
        }
        None => Err("the init of the grain reports no such service".to_owned()),
    }
}

/// Runs a program inside the grain, which must end with status 0. Discards its output.
pub(super) async fn run_command(
    runtime: &AnyRuntime,
    grain: GrainId,
    command: &[String],
) -> Result<(), String> {
    let order =
        Exec { grain, command: command.to_vec(), env: BTreeMap::new(), tty: None, user: None };
    let started = runtime.exec(order).await;
    let mut child = started.map_err(|error| chain(&error))?.child;
    drop(child.stdin.take());
    let (mut out, mut err) = (child.stdout.take(), child.stderr.take());
    // Reads all output, because the program would block otherwise.
    let (_, _, status) =
        tokio::join!(discard_output(&mut out), discard_output(&mut err), child.wait());
    let status = status.map_err(|error| error.to_string())?;
    if status.success() { Ok(()) } else { Err(format!("it ended with {status}")) }
}

async fn discard_output<R: tokio::io::AsyncRead + Unpin>(pipe: &mut Option<R>) {
    if let Some(pipe) = pipe {
        let _ = tokio::io::copy(pipe, &mut tokio::io::sink()).await;
    }
}

/// Sends one HTTP request. Does not use an HTTP client, because its connection pool would keep the grain busy.
async fn http_answers(mut stream: TcpStream, host: SocketAddr, path: &str) -> Result<(), String> {
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: {host}\r\nuser-agent: scrapd-health\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.map_err(|error| error.to_string())?;
    let mut head = [0_u8; 12];
    stream.read_exact(&mut head).await.map_err(|error| error.to_string())?;
    // The status in `HTTP/1.1 200`.
    let status = std::str::from_utf8(head.get(9..12).unwrap_or_default()).ok();
    match status.and_then(|digits| digits.parse::<u16>().ok()) {
        Some(100..400) => Ok(()),
        Some(status) => Err(format!("status {status}")),
        None => Err("the answer is not HTTP".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use scrap_host::runtime::Start;
    use scrap_host::runtime::mem::MemRuntime;
    use scrap_schema::id::Epoch;
    use scrap_schema::spec::{Check, HttpCheck, ServiceCheck, TcpCheck};
    use scrap_schema::unit::{Bytes, MilliCpu};
    use tokio::net::TcpListener;

    use super::*;

    /// Returns a runtime in which the grain runs.
    async fn running() -> AnyRuntime {
        let runtime = AnyRuntime::Mem(MemRuntime::new());
        let order = Start {
            grain: GrainId(1),
            epoch: Epoch(1),
            command: vec!["serve".to_owned()],
            env: BTreeMap::new(),
            data: std::env::temp_dir(),
            memory: Bytes(0),
            cpu: MilliCpu(0),
            pids: 0,
            deadline: None,
            grace: Span::ZERO,
            system: None,
        };
        runtime.start(order).await.unwrap();
        runtime
    }

    #[tokio::test]
    async fn container_without_a_network_is_not_checked_at_the_address_of_its_node() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let tcp = TcpCheck { port, restart: None };
        let health = Health::of(Check { tcp: Some(tcp), ..Check::default() });
        let mut prober = Prober::new(GrainId(1));
        let failure = prober.check(&running().await, &[], &health, true).await.unwrap_err();
        assert_eq!(failure.why, format!("tcp port {port}: {NO_ADDRESS}"));
    }

    #[tokio::test]
    async fn further_addresses_count_once_they_have_answered() {
        let runtime = running().await;
        let first = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = first.local_addr().unwrap().port();
        let tcp = TcpCheck { port, restart: Some("web".to_owned()) };
        let health = Health::of(Check { tcp: Some(tcp), ..Check::default() });
        let addresses = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
        let mut prober = Prober::new(GrainId(1));

        // The service listens on IPv4 only.
        assert_eq!(prober.check(&runtime, &addresses, &health, true).await, Ok(()));
        let second = TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await.unwrap();
        assert_eq!(prober.check(&runtime, &addresses, &health, true).await, Ok(()));
        drop(second);
        assert_eq!(prober.check(&runtime, &addresses, &health, false).await, Ok(()));
        let failure = prober.check(&runtime, &addresses, &health, true).await.unwrap_err();
        assert_eq!(failure.service.as_deref(), Some("web"));
        prober.forget_addresses();
        assert_eq!(prober.check(&runtime, &addresses, &health, true).await, Ok(()));
        drop(first);
        let failure = prober.check(&runtime, &addresses, &health, true).await.unwrap_err();
        assert!(failure.why.starts_with(&format!("tcp port {port}: ")), "{}", failure.why);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn silent_address_does_not_delay_the_next_check_of_one_that_refuses() {
        // With a full queue, the listener drops further connections.
        let socket = tokio::net::TcpSocket::new_v6().unwrap();
        socket.bind((Ipv6Addr::LOCALHOST, 0).into()).unwrap();
        let silent = socket.local_addr().unwrap();
        let _listener = socket.listen(0).unwrap();
        let _queued = TcpStream::connect(silent).await.unwrap();
        let tcp = TcpCheck { port: silent.port(), restart: None };
        let health = Health::of(Check { tcp: Some(tcp), ..Check::default() });
        let addresses = [IpAddr::V4(Ipv4Addr::LOCALHOST), silent.ip()];
        let result =
            Prober::new(GrainId(1)).check(&running().await, &addresses, &health, false).await;
        let why = result.unwrap_err().why;
        assert!(why.ends_with("no program listens on it"), "{why}");
    }

    #[tokio::test]
    async fn service_on_ipv6_only_is_checked_there() {
        let runtime = running().await;
        let listener = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let http = HttpCheck { port, path: "/".to_owned(), restart: None };
        let health = Health::of(Check { http: Some(http), ..Check::default() });
        let addresses = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
        for all_addresses in [false, true] {
            let mut prober = Prober::new(GrainId(1));
            for (status, error) in
                [(500, Some("status 500")), (200, None), (503, Some("status 503"))]
            {
                let serve = async {
                    let (mut stream, _) = listener.accept().await.unwrap();
                    assert_ne!(stream.read(&mut [0; 1024]).await.unwrap(), 0);
                    stream.write_all(format!("HTTP/1.1 {status}").as_bytes()).await.unwrap();
                };
                let check = prober.check(&runtime, &addresses, &health, all_addresses);
                let both = tokio::time::timeout(Duration::from_secs(30), async {
                    tokio::join!(check, serve)
                });
                let why = both.await.unwrap().0.err().map(|failure| failure.why);
                assert_eq!(why, error.map(|error| format!("http port {port} /: {error}")));
            }
        }
    }

    #[test]
    fn stopped_service_is_distinguished_from_one_that_does_not_exist() {
        let service = |name: &str, activity, words: &str| ServiceState {
            name: name.to_owned(),
            activity,
            words: words.to_owned(),
            restarts: None,
        };
        let services = Ok(vec![
            service("cron.service", Activity::Active, "active (running)"),
            service("postfix.service", Activity::Inactive, "inactive (dead)"),
        ]);
        let unanswered = Err("no answer within 5s".to_owned());
        for (services, name, failure, is_unknown) in [
            (&services, "cron", None, false),
            (&services, "cron.service", None, false),
            (&services, "postfix", Some("it is inactive (dead)"), false),
            (&services, "postfx", Some("the init of the grain reports no such service"), true),
            (&unanswered, "cron", Some("no answer within 5s"), false),
        ] {
            assert_eq!(check_service(services, name).err().as_deref(), failure, "{name}");
            let check = ServiceCheck { name: name.to_owned() };
            assert_eq!(lacks_service(services, Probe::Service(&check)), is_unknown, "{name}");
        }
    }

    #[test]
    fn errors_name_the_address_that_has_failed() {
        let tcp = TcpCheck { port: 25, restart: None };
        let describe = |address: &str| {
            add_address(Probe::Tcp(&tcp), "refused".to_owned(), address.parse().unwrap())
        };
        assert_eq!(describe("fd00::7"), "refused at fd00::7");
        assert_eq!(describe("127.0.0.1"), "refused");
    }
}
