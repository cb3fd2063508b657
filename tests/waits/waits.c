// Waits in each way that Linux offers, each in a child process. Prints `wait NAME OWN REAL`: the seconds that passed on
// the process's clock, and in /proc/uptime, which keeps real time. With the argument `cost`, it times calls instead.
#define _GNU_SOURCE
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/select.h>
#include <sys/sem.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { SECONDS = 2, MILLIS = 1000 * SECONDS };
#define LENGTH (&(struct timespec){SECONDS, 0})
#define CHECK(condition) \
  if (!(condition)) printf("failed at line %d: %s\n", __LINE__, #condition), exit(1)
// The real times enclose the process's own, even if it is preempted between two readings.
#define MEASURE(name, ...)                                               \
  if (!fork()) {                                                         \
    double real = uptime(), own = now();                                 \
    __VA_ARGS__;                                                         \
    own = now() - own;                                                   \
    printf("wait %s-%s %f %f\n", argv[1], name, own, uptime() - real);   \
    exit(0);                                                             \
  }

static double seconds(struct timespec time) { return time.tv_sec + time.tv_nsec / 1e9; }

static struct timespec after(clockid_t clock, int length) {
  struct timespec time;
  CHECK(clock_gettime(clock, &time) == 0);
  time.tv_sec += length;
  return time;
}

static double now(void) { return seconds(after(CLOCK_MONOTONIC, 0)); }

static double uptime(void) {
  double time;
  FILE *file = fopen("/proc/uptime", "r");
  CHECK(file && fscanf(file, "%lf", &time) == 1 && fclose(file) == 0);
  return time;
}

static void ignore(int signal) { (void)signal; }

// A branch leads straight to this `syscall`, so no instruction can be replaced.
static long unpatchable(long number, long a, long b, long c, long d) {
  register long r10 __asm__("r10") = d;
  __asm__ volatile("jmp 1f\n1: syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c), "r"(r10) : "rcx", "r11", "memory");
  return number;
}

static void on_condition(clockid_t clock) {
  pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
  pthread_condattr_t attributes;
  pthread_cond_t condition;
  struct timespec deadline = after(clock, SECONDS);
  pthread_condattr_init(&attributes);
  pthread_condattr_setclock(&attributes, clock);
  pthread_cond_init(&condition, &attributes);
  pthread_mutex_lock(&mutex);
  CHECK(pthread_cond_timedwait(&condition, &mutex, &deadline) == ETIMEDOUT);
}

static void on_timerfd(clockid_t clock, int flags, int expiries) {
  struct timespec step = {SECONDS / expiries, 0};
  struct itimerspec timer = {step, flags ? after(clock, step.tv_sec) : step};
  int file = timerfd_create(clock, 0);
  CHECK(timerfd_settime(file, flags, &timer, NULL) == 0 && timerfd_gettime(file, &timer) == 0);
  CHECK(seconds(timer.it_interval) == step.tv_sec);
  for (long count; expiries > 0; expiries -= count) CHECK(read(file, &count, sizeof count) == sizeof count);
}

static void on_socket(void) {
  int ends[2];
  struct timeval timeout = {SECONDS, 0};
  socklen_t size = sizeof timeout;
  CHECK(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0);
  CHECK(setsockopt(ends[0], SOL_SOCKET, SO_RCVTIMEO, &timeout, size) == 0);
  CHECK(getsockopt(ends[0], SOL_SOCKET, SO_RCVTIMEO, &timeout, &size) == 0 && timeout.tv_sec == SECONDS);
  CHECK(read(ends[0], &size, 1) < 0 && errno == EAGAIN);
}

// A signal ends a long sleep, which then reports the rest on the process's clock.
static void interrupted(const sigset_t *none) {
  struct timespec left;
  sigprocmask(SIG_SETMASK, none, NULL);
  double start = now();
  CHECK(nanosleep(&(struct timespec){0, 1}, NULL) == 0 && alarm(100) == 0 && alarm(0) > 50);
  CHECK(setitimer(ITIMER_REAL, &(struct itimerval){{SECONDS, 0}, {SECONDS, 0}}, NULL) == 0);
  CHECK(nanosleep(&(struct timespec){100, 0}, &left) < 0 && errno == EINTR);
  CHECK(seconds(left) < 100 && seconds(left) >= 100 - (now() - start));
  signal(SIGALRM, SIG_IGN);
}

static void *on_epoll(void *unused) {
  struct epoll_event event;
  CHECK(epoll_wait(epoll_create1(0), &event, 1, MILLIS) == 0);
  return unused;
}

// Each first use of a call stops the other threads, which must not notice.
static void beside_thread(void) {
  pthread_t thread;
  CHECK(pthread_create(&thread, NULL, on_epoll, NULL) == 0);
  CHECK(poll(NULL, 0, 300) == 0 && usleep(1000) == 0 && select(0, NULL, NULL, NULL, &(struct timeval){0, 1}) == 0);
  CHECK(pthread_join(thread, NULL) == 0);
}

static void *exec_sleep(void *unused) {
  execlp("sleep", "sleep", "2", NULL);
  return unused;
}

// A thread that calls `exec` takes over the id of the main thread.
static void in_program(void) {
  int status;
  if (!fork()) {
    pthread_t thread;
    pthread_create(&thread, NULL, exec_sleep, NULL);
    pthread_join(thread, NULL);
    exit(1);
  }
  CHECK(wait(&status) > 0 && status == 0);
}

// All ways to read the wall clock agree, and invalid times stay invalid.
static void check_clocks(void) {
  struct timespec direct;
  struct timeval day;
  double first = seconds(after(CLOCK_REALTIME, 0));
  CHECK(syscall(SYS_clock_gettime, CLOCK_REALTIME, &direct) == 0 && syscall(SYS_gettimeofday, &day, NULL) == 0);
  double times[] = {seconds(direct), day.tv_sec, time(NULL), syscall(SYS_time, NULL), seconds(after(CLOCK_REALTIME_COARSE, 0))};
  double last = seconds(after(CLOCK_REALTIME, 0));
  for (int at = 0; at < 5; at++) CHECK(times[at] > first - 1.1 && times[at] <= last);
  CHECK(syscall(SYS_nanosleep, &(struct timespec){0, 1000000000}, NULL) < 0 && errno == EINVAL);
  CHECK(syscall(SYS_nanosleep, &(struct timespec){-1, 0}, NULL) < 0 && errno == EINVAL);
}

// Prints the real nanoseconds of calls that have a timeout but return at once.
static void print_costs(void) {
  struct epoll_event event = {.events = EPOLLIN};
  struct timespec far = after(CLOCK_MONOTONIC, 100000);
  int epoll = epoll_create1(0), word = 0;
  epoll_ctl(epoll, EPOLL_CTL_ADD, eventfd(1, 0), &event);
#define COST(name, count, call)                                        \
  {                                                                    \
    double start = uptime();                                           \
    for (int at = 0; at < count; at++) call;                           \
    printf("cost %s %.0f\n", name, (uptime() - start) / count * 1e9); \
  }
  COST("clock_gettime", 20000000, now())
  COST("epoll_wait", 5000000, epoll_wait(epoll, &event, 1, 100))
  COST("futex-deadline", 5000000, syscall(SYS_futex, &word, 9 | 128, 1, &far, NULL, -1))
  COST("unpatchable", 20000, unpatchable(SYS_epoll_wait, epoll, (long)&event, 1, 100))
}

int main(int argc, char **argv) {
  struct timespec deadline;
  struct epoll_event event;
  sigset_t signals;
  sem_t semaphore;
  timer_t timer;
  int status, set;
  CHECK(argc == 2);
  if (!strcmp(argv[1], "cost")) return print_costs(), 0;
  signal(SIGALRM, ignore);
  sigemptyset(&signals);
  sigaddset(&signals, SIGALRM);
  sigprocmask(SIG_BLOCK, &signals, NULL);
  sigemptyset(&signals);
  MEASURE("sleep", CHECK(nanosleep(LENGTH, NULL) == 0))
  MEASURE("raw-sleep", CHECK(syscall(SYS_nanosleep, LENGTH, NULL) == 0))
  MEASURE("unpatchable", for (int at = 0; at < SECONDS; at++) CHECK(unpatchable(SYS_poll, 0, 0, 1000, 0) == 0))
  MEASURE("deadline", deadline = after(CLOCK_BOOTTIME, SECONDS); CHECK(!clock_nanosleep(CLOCK_BOOTTIME, TIMER_ABSTIME, &deadline, NULL)))
  MEASURE("poll", CHECK(poll(NULL, 0, MILLIS) == 0))
  MEASURE("ppoll", CHECK(ppoll(NULL, 0, LENGTH, &signals) == 0))
  MEASURE("select", CHECK(select(0, NULL, NULL, NULL, &(struct timeval){SECONDS, 0}) == 0))
  MEASURE("raw-select", CHECK(syscall(SYS_select, 0, NULL, NULL, NULL, &(struct timeval){SECONDS, 0}) == 0))
  MEASURE("epoll", on_epoll(NULL))
  MEASURE("epoll-mask", CHECK(epoll_pwait(epoll_create1(0), &event, 1, MILLIS, &signals) == 0))
  MEASURE("futex", status = 0; CHECK(syscall(SYS_futex, &status, 128, 0, LENGTH) < 0 && errno == ETIMEDOUT))
  MEASURE("wall-condition", on_condition(CLOCK_REALTIME))
  MEASURE("condition", on_condition(CLOCK_MONOTONIC))
  MEASURE("semaphore", sem_init(&semaphore, 0, 0); deadline = after(CLOCK_REALTIME, SECONDS); CHECK(sem_timedwait(&semaphore, &deadline) < 0))
  MEASURE("system-v", set = semget(IPC_PRIVATE, 1, 0600); CHECK(semtimedop(set, &(struct sembuf){0, -1, 0}, 1, LENGTH) < 0); semctl(set, 0, IPC_RMID))
  MEASURE("signal", CHECK(sigtimedwait(&signals, NULL, LENGTH) < 0 && errno == EAGAIN))
  MEASURE("periodic-timerfd", on_timerfd(CLOCK_MONOTONIC, 0, SECONDS))
  MEASURE("timerfd", on_timerfd(CLOCK_MONOTONIC, TFD_TIMER_ABSTIME, 1))
  MEASURE("wall-timerfd", on_timerfd(CLOCK_REALTIME, TFD_TIMER_ABSTIME, 1))
  MEASURE("timer", timer_create(CLOCK_MONOTONIC, NULL, &timer); timer_settime(timer, 0, &(struct itimerspec){.it_value = *LENGTH}, NULL); sigsuspend(&signals))
  MEASURE("interval-timer", setitimer(ITIMER_REAL, &(struct itimerval){.it_value = {SECONDS, 0}}, NULL); sigsuspend(&signals))
  MEASURE("alarm", syscall(SYS_alarm, SECONDS); sigsuspend(&signals))
  MEASURE("socket", on_socket())
  MEASURE("interrupted", interrupted(&signals))
  MEASURE("thread", beside_thread())
  MEASURE("exec", in_program())
  while (wait(&status) > 0) CHECK(status == 0);
  check_clocks();
  return 0;
}
