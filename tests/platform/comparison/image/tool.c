// The probes that BusyBox cannot make.
//
//   tool calls    prints the result of system calls that a seccomp filter may reject
//   tool now      prints the milliseconds of a clock that all containers share and that is never set
//   tool tcp      answers each connection to port 80 with the host name and the address of the client
//   tool udp      answers each datagram to port 80 in the same way
//   tool dns      answers each query for an IPv4 address with 192.0.2.7
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// The arguments are invalid or change nothing, so the result shows only whether the call reaches the kernel.
#define CALL(name, ...) show(#name, syscall(SYS_##name, __VA_ARGS__))

static void show(const char *name, long result) {
  printf("seccomp %s: %s\n", name, result < 0 ? strerrorname_np(errno) : "succeeds");
}

static int calls(void) {
  CALL(add_key, 0, 0, 0, 0, 0);
  CALL(bpf, -1, 0, 0);
  CALL(clone3, 0, 0);
  CALL(fanotify_init, -1, 0);
  CALL(get_mempolicy, 0, 0, 0, 0, -1);
  CALL(getrandom, 0, 0, 0);
  CALL(io_uring_setup, 0, 0);
  CALL(kcmp, -1, -1, 0, 0, 0);
  CALL(keyctl, -1, 0, 0, 0, 0);
  CALL(mbind, 0, 0, -1, 0, 0, 0);
  CALL(membarrier, 0, 0, 0);
  CALL(memfd_create, 0, -1);
  CALL(mount, 0, 0, 0, 0, 0);
  CALL(move_pages, -1, 0, 0, 0, 0, -1);
  CALL(name_to_handle_at, -1, 0, 0, 0, -1);
  CALL(openat2, -1, 0, 0, 0);
  CALL(perf_event_open, 0, 0, 0, 0, -1);
  CALL(personality, 0xffffffffUL);
  CALL(pidfd_getfd, -1, 0, 0);
  CALL(pidfd_open, -1, 0);
  CALL(process_vm_readv, -1, 0, 0, 0, 0, -1);
  CALL(ptrace, -1, -1, 0, 0);
  CALL(setns, -1, 0);
  CALL(statx, -1, 0, 0, 0, 0);
  CALL(userfaultfd, -1);
  show("netlink socket", socket(AF_NETLINK, SOCK_RAW, 0));
  show("packet socket", socket(AF_PACKET, SOCK_RAW, 0));
  show("user namespace", unshare(CLONE_NEWUSER));
  return 0;
}

static int now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  printf("%lld\n", time.tv_sec * 1000LL + time.tv_nsec / 1000000);
  return 0;
}

static int bound(int type, int port) {
  struct sockaddr_in any = {.sin_family = AF_INET, .sin_port = htons(port)};
  int fd = socket(AF_INET, type, 0), on = 1;
  setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  if (bind(fd, (void *)&any, sizeof any) || (type == SOCK_STREAM && listen(fd, 64))) {
    perror("cannot listen");
    exit(1);
  }
  return fd;
}

static int greet(int type) {
  char name[65], text[128];
  gethostname(name, sizeof name);
  for (int fd = bound(type, 80);;) {
    struct sockaddr_in peer;
    socklen_t size = sizeof peer;
    int client = type == SOCK_STREAM ? accept(fd, (void *)&peer, &size) : fd;
    if (client < 0 || (client == fd && recvfrom(fd, text, sizeof text, 0, (void *)&peer, &size) < 0)) continue;
    int length = snprintf(text, sizeof text, "%s %s\n", name, inet_ntoa(peer.sin_addr));
    sendto(client, text, length, MSG_NOSIGNAL, (void *)&peer, size);
    if (client != fd) close(client);
  }
}

static int dns(void) {
  static const unsigned char record[] = {0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 192, 0, 2, 7};
  for (int fd = bound(SOCK_DGRAM, 53);;) {
    unsigned char packet[1024] = {0};
    struct sockaddr_in peer;
    socklen_t size = sizeof peer;
    if (recvfrom(fd, packet, 512, 0, (void *)&peer, &size) < 17) continue;
    // The question follows a header of 12 bytes. It is a name, a type and a class.
    size_t end = 12 + strlen((char *)packet + 12) + 5, answers = packet[end - 3] == 1;
    memcpy(packet + 2, (unsigned char[]){0x81, 0x80, 0, 1, 0, answers, 0, 0, 0, 0}, 10);
    memcpy(packet + end, record, sizeof record);
    sendto(fd, packet, end + answers * sizeof record, 0, (void *)&peer, size);
  }
}

int main(int count, char **arguments) {
  const char *mode = count == 2 ? arguments[1] : "";
  if (!strcmp(mode, "calls")) return calls();
  if (!strcmp(mode, "now")) return now();
  if (!strcmp(mode, "tcp")) return greet(SOCK_STREAM);
  if (!strcmp(mode, "udp")) return greet(SOCK_DGRAM);
  return strcmp(mode, "dns") ? 2 : dns();
}
