// A program with a race whose window is a few instructions long. It exits with 42 if a thread sees it.
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static volatile int total = 100;

__attribute__((noinline)) void withdraw(void) { total -= 1; }

__attribute__((noinline)) void deposit(void) { total += 1; }

static void *transfer(void *unused) {
    for (;;) {
        usleep(20000);
        withdraw();
        deposit();
    }
    return unused;
}

int main(void) {
    pthread_t thread;
    pthread_create(&thread, NULL, transfer, NULL);
    puts("ready");
    fflush(stdout);
    // Two sightings in a row, so that chance alone does not suffice.
    for (int sightings = 0; sightings < 2; usleep(200)) sightings = total == 100 ? 0 : sightings + 1;
    // The tracer may not have seen the breakpoint yet, and could then not log it.
    while (total != 100) usleep(200);
    _exit(42);
}
