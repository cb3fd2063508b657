// A server whose first thread exits, at once or after the milliseconds in LEAVE_AFTER_MS.
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

static volatile int balance;

__attribute__((noinline)) void deposit(void) { balance++; }

static void *serve(void *unused) {
    for (;; usleep(2000)) deposit();
    return unused;
}

int main(void) {
    pthread_t thread;
    pthread_create(&thread, NULL, serve, NULL);
    puts("ready");
    fflush(stdout);
    usleep(LEAVE_AFTER_MS * 1000);
    pthread_exit(NULL);
}
