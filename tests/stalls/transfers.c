// A correct program without signal handlers. It keeps taking a signal that it ignores, and exits with an error if a call
// transfers fewer bytes than it would without a tracer.
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <termios.h>
#include <unistd.h>

#define CHECK(condition) ((condition) ? (void)0 : (fprintf(stderr, "failed: %s\n", #condition), _exit(1)))
#define BYTES (1 << 17)
// The kernel needs longer for these than the time between two signals.
#define RANDOM_BYTES (1 << 24)
#define JOBS 4

static char sent[BYTES];
static int sockets[2];

// The tracer needs a function that it can stall.
__attribute__((noinline)) static void report(const char *name) {
    CHECK(puts(name) >= 0);
}

// The reader is slow at first, so that the writer blocks in the middle of its call.
static void *read_slowly(void *descriptor) {
    char received[BYTES];
    for (;;) {
        usleep(100000);
        for (ssize_t done = 0, count; done < BYTES; done += count) {
            CHECK((count = read(*(int *)descriptor, received + done, BYTES - done)) > 0);
        }
        CHECK(!memcmp(sent, received, BYTES));
    }
    return NULL;
}

static void write_in_each_way(int input, int output, const char *name) {
    struct iovec parts[] = {{sent, 1000}, {sent + 1000, BYTES - 1000}};
    pthread_t reader;
    CHECK(input >= 0 && output >= 0 && !pthread_create(&reader, NULL, read_slowly, &input));
    for (;;) {
        CHECK(write(output, sent, BYTES) == BYTES);
        CHECK(writev(output, parts, 2) == BYTES);
        CHECK(pwritev2(output, parts, 2, -1, 0) == BYTES);
        report(name);
    }
}

static void *write_to_named_pipe(void *unused) {
    mkfifo("fifo", 0600);
    int input = open("fifo", O_RDWR);
    write_in_each_way(input, open("fifo", O_WRONLY), "pipe");
    return unused;
}

static void *write_to_terminal(void *unused) {
    struct termios settings;
    int master = posix_openpt(O_RDWR | O_NOCTTY);
    CHECK(master >= 0 && !unlockpt(master));
    int terminal = open(ptsname(master), O_RDWR | O_NOCTTY);
    CHECK(!tcgetattr(terminal, &settings));
    cfmakeraw(&settings);
    CHECK(!tcsetattr(terminal, TCSANOW, &settings));
    write_in_each_way(master, terminal, "terminal");
    return unused;
}

static void *read_random_bytes(void *unused) {
    static char bytes[RANDOM_BYTES];
    static const char zeros[32];
    struct iovec parts[] = {{bytes, 1000}, {bytes + 1000, RANDOM_BYTES - 1000}};
    char *last = bytes + RANDOM_BYTES - sizeof zeros;
    int device = open("/dev/urandom", O_RDONLY);
    for (;; usleep(500000)) {
        memset(last, 0, sizeof zeros);
        CHECK(getrandom(bytes, RANDOM_BYTES, 0) == RANDOM_BYTES && memcmp(last, zeros, sizeof zeros));
        CHECK(read(device, bytes, RANDOM_BYTES) == RANDOM_BYTES);
        CHECK(readv(device, parts, 2) == RANDOM_BYTES);
        report("random");
    }
    return unused;
}

static void *receive_messages(void *unused) {
    char received[BYTES];
    struct iovec parts[] = {{received, 1000}, {received + 1000, BYTES - 1000}};
    for (;;) {
        struct msghdr message = {.msg_iov = parts, .msg_iovlen = 2};
        CHECK(recvmsg(sockets[0], &message, MSG_WAITALL) == BYTES && !memcmp(sent, received, BYTES));
        report("message");
    }
    return unused;
}

int main(void) {
    void *(*jobs[JOBS])(void *) = {write_to_named_pipe, write_to_terminal, read_random_bytes, receive_messages};
    pthread_t threads[JOBS];
    for (int at = 0; at < BYTES; at++) sent[at] = (char)(at % 251);
    setvbuf(stdout, NULL, _IOLBF, 0);
    CHECK(!socketpair(AF_UNIX, SOCK_STREAM, 0, sockets));
    for (int job = 0; job < JOBS; job++) CHECK(!pthread_create(&threads[job], NULL, jobs[job], NULL));
    puts("ready");
    for (int quarter = 0;; quarter = (quarter + 1) % 4) {
        usleep(30000);
        for (int job = 0; job < JOBS; job++) CHECK(!pthread_kill(threads[job], SIGCHLD));
        CHECK(write(sockets[1], sent + quarter * BYTES / 4, BYTES / 4) == BYTES / 4);
    }
}
