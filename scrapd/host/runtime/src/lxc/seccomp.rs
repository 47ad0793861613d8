//! System calls that grains may not use: those that affect the whole machine, and those whose bugs have allowed escapes
//! from containers. Inits, package managers and servers do not need them, or handle the error.

/// The profile in LXC's format. Forbidden calls return an error. With error 38 (`ENOSYS`), programs use their fallback
/// for kernels without the call. The families of sockets are `AF_ALG` and `AF_VSOCK`.
pub(super) const PROFILE: &str = "\
2
denylist
[all]
kexec_load errno 1
kexec_file_load errno 1
init_module errno 1
finit_module errno 1
delete_module errno 1
open_by_handle_at errno 1
bpf errno 1
userfaultfd errno 1
perf_event_open errno 1
acct errno 1
swapon errno 1
swapoff errno 1
iopl errno 1
ioperm errno 1
lookup_dcookie errno 1
vhangup errno 1
keyctl errno 38
add_key errno 38
request_key errno 38
io_uring_setup errno 38
io_uring_enter errno 38
io_uring_register errno 38
clone3 errno 38
socket errno 97 [0,38,SCMP_CMP_MASKED_EQ,0xffffffff]
socket errno 97 [0,40,SCMP_CMP_MASKED_EQ,0xffffffff]
clone errno 1 [0,0x10000000,SCMP_CMP_MASKED_EQ,0x10000000]
unshare errno 1 [0,0x10000000,SCMP_CMP_MASKED_EQ,0x10000000]
";
