// A correct program that keeps doing what a tracer could disturb. It exits with an error if it notices anything.
#define _GNU_SOURCE
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#define CHECK(condition) ((condition) ? (void)0 : (fprintf(stderr, "failed: %s\n", #condition), _exit(1)))

static volatile sig_atomic_t received;

static void note(int signal) { received = signal; }

__attribute__((noinline)) int twice(int number) { return received < 0 ? 0 : 2 * number; }

static int status_of(pid_t child) {
    int status;
    CHECK(child > 0 && waitpid(child, &status, 0) == child);
    return status;
}

static void *compute(void *argument) {
    CHECK(twice(4) == 8);
    return argument;
}

static void *start_threads(void *unused) {
    for (pthread_t thread;; usleep(2000)) CHECK(!pthread_create(&thread, NULL, compute, NULL) && !pthread_join(thread, NULL));
    return unused;
}

static void *start_processes(void *unused) {
    for (int round = 1;; round++, usleep(5000)) {
        pid_t child = fork();
        if (!child) _exit(twice(21));
        CHECK(WEXITSTATUS(status_of(child)) == 42);
        if (!(child = fork())) raise(SIGUSR2), _exit(0);
        CHECK(WTERMSIG(status_of(child)) == SIGUSR2);
        if (round % 30) continue;
        CHECK(!posix_spawn(&child, "/bin/sh", NULL, NULL, (char *[]){"sh", "-c", "exit 7", NULL}, environ));
        CHECK(WEXITSTATUS(status_of(child)) == 7);
    }
    return unused;
}

static void check_signal(int number) {
    received = 0;
    // A breakpoint in a handler that blocks SIGTRAP would make the kernel reset it.
    struct sigaction action = {.sa_handler = note, .sa_flags = SA_NODEFER};
    CHECK(!sigaction(number, &action, NULL) && !raise(number) && received == number);
}

int main(void) {
    pthread_t thread;
    CHECK(!pthread_create(&thread, NULL, start_threads, NULL) && !pthread_create(&thread, NULL, start_processes, NULL));
    puts("ready");
    fflush(stdout);
    for (int round = 1;; round++, usleep(3000)) {
        check_signal(round % 100 ? SIGUSR1 : SIGRTMIN + 1);
        check_signal(SIGTRAP);
        received = 0;
        __asm__ volatile("int3");
        CHECK(received == SIGTRAP);
    }
}
