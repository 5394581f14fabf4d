// Lets a test set the wall clock of a redis-server: preloaded, it adds the
// microseconds that stand in a file to what gettimeofday tells. It makes that file
// in the folder CHAOS_CLOCKS, and names it after the process id.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static volatile long long *offset;

__attribute__((constructor)) static void begin(void) {
  const char *folder = getenv("CHAOS_CLOCKS");
  if (!folder) return;
  char path[4096];
  snprintf(path, sizeof path, "%s/%d", folder, (int)getpid());
  int file = open(path, O_RDWR | O_CREAT, 0644);
  if (file < 0) return;
  void *page = MAP_FAILED;
  if (ftruncate(file, sizeof *offset) == 0) page = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, file, 0);
  if (page != MAP_FAILED) offset = page;
  close(file);
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
  (void)zone;
  struct timespec real;
  // The system call itself: the C library's function may be this one.
  if (syscall(SYS_clock_gettime, CLOCK_REALTIME, &real) != 0) return -1;
  long long us = real.tv_sec * 1000000LL + real.tv_nsec / 1000 + (offset ? *offset : 0);
  now->tv_sec = us / 1000000;
  now->tv_usec = us % 1000000;
  return 0;
}

time_t time(time_t *result) {
  struct timeval now;
  gettimeofday(&now, NULL);
  if (result) *result = now.tv_sec;
  return now.tv_sec;
}
