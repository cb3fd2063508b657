// A correct program without signal handlers. It keeps spawning children and taking signals that it ignores, and exits
// with an error if a call behaves as it could only under a tracer.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define CHECK(condition) ((condition) ? (void)0 : (fprintf(stderr, "failed: %s\n", #condition), _exit(1)))
#define BYTES (1 << 19)
#define TIMEOUT_MS 200

static char sent[BYTES];
static char received[BYTES];
static int ends[2];

static long now_ms(void) {
    struct timespec time;
    CHECK(!clock_gettime(CLOCK_MONOTONIC, &time));
    return time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

// The reader is slow at first, so that the writer blocks in the middle of its call.
static void *send_in_each_way(void *unused) {
    struct iovec parts[] = {{sent, 1000}, {sent + 1000, 0}, {sent + 1000, BYTES - 1000}};
    struct msghdr message = {.msg_iov = parts, .msg_iovlen = 3};
    for (;;) {
        CHECK(write(ends[1], sent, BYTES) == BYTES);
        CHECK(writev(ends[1], parts, 3) == BYTES);
        CHECK(send(ends[1], sent, BYTES, 0) == BYTES);
        CHECK(sendmsg(ends[1], &message, 0) == BYTES);
    }
    return unused;
}

static void *receive(void *unused) {
    for (;; usleep(100000)) {
        CHECK(recv(ends[0], received, BYTES, MSG_WAITALL) == BYTES);
        CHECK(!memcmp(sent, received, BYTES));
    }
    return unused;
}

// These waits never end if each signal starts their timeout again.
static void *wait_in_each_way(void *unused) {
    int poller = epoll_create1(0);
    int silent[2];
    struct timeval timeout = {.tv_usec = TIMEOUT_MS * 1000};
    CHECK(!socketpair(AF_UNIX, SOCK_STREAM, 0, silent));
    CHECK(!setsockopt(silent[0], SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout));
    for (;;) {
        struct epoll_event event;
        long start = now_ms();
        CHECK(epoll_wait(poller, &event, 1, TIMEOUT_MS) == 0);
        CHECK(read(silent[0], &event, 1) == -1 && errno == EAGAIN);
        // The kernel counts the timeout of a socket in ticks.
        CHECK(now_ms() - start >= 2 * TIMEOUT_MS - 20);
        printf("waited\n");
    }
    return unused;
}

static void *open_input(void *unused) {
    for (;; usleep(100000)) close(open("input", O_WRONLY));
    return unused;
}

// The child runs in this process's memory, and waits there for the other end of its input.
static void *spawn(void *unused) {
    posix_spawn_file_actions_t actions;
    CHECK(!posix_spawn_file_actions_init(&actions));
    CHECK(!posix_spawn_file_actions_addopen(&actions, 0, "input", O_RDONLY, 0));
    for (;;) {
        pid_t child;
        int status;
        CHECK(!posix_spawn(&child, "/bin/true", &actions, NULL, (char *[]){"true", NULL}, environ));
        CHECK(waitpid(child, &status, 0) == child && status == 0);
    }
    return unused;
}

// Each exit sends SIGCHLD to the whole process. This runs if FORKS is 1.
static void *fork_children(void *unused) {
    for (;; usleep(50000)) {
        pid_t child = fork();
        if (!child) _exit(0);
        CHECK(waitpid(child, NULL, 0) == child);
    }
    return unused;
}

int main(void) {
    void *(*jobs[])(void *) = {send_in_each_way, receive, wait_in_each_way, fork_children};
    pthread_t threads[4];
    for (int at = 0; at < BYTES; at++) sent[at] = (char)(at % 251);
    setvbuf(stdout, NULL, _IOLBF, 0);
    signal(SIGHUP, SIG_IGN);
    mkfifo("input", 0600);
    // posix_spawn blocks SIGCHLD for a moment, in which it can wake another thread even without a tracer.
    if (!fork()) {
        CHECK(!pthread_create(&threads[0], NULL, open_input, NULL));
        spawn(NULL);
    }
    CHECK(!socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends));
    for (int job = 0; job < 3 + FORKS; job++) CHECK(!pthread_create(&threads[job], NULL, jobs[job], NULL));
    printf("ready\n");
    for (int round = 0;; round++) {
        usleep(30000);
        for (int job = 0; job < 3; job++) CHECK(!pthread_kill(threads[job], round % 2 ? SIGHUP : SIGCHLD));
        printf("signalled\n");
    }
}
