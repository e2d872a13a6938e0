/* Forward packets between two tun devices with a fixed delay: forwarder FD FD MICROSECONDS. All packets have the same
 * delay, so one queue in order of arrival is enough. If both FDs are the same, each IPv4 packet returns with its
 * addresses swapped, which changes no checksum. */
#define _GNU_SOURCE
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include <sys/select.h>

enum { PACKETS = 65536, LARGEST = 1600 };
static struct packet { int64_t due; int to, length; char data[LARGEST]; } *queue;

static int64_t now_us(void) {
  struct timespec t;
  clock_gettime(CLOCK_MONOTONIC, &t);
  return t.tv_sec * 1000000LL + t.tv_nsec / 1000;
}

static void swap_addresses(char *packet) {
  char source[4];
  memcpy(source, packet + 12, 4);
  memcpy(packet + 12, packet + 16, 4);
  memcpy(packet + 16, source, 4);
}

int main(int count, char **arguments) {
  if (count != 4) return 2;
  int fd[2] = {atoi(arguments[1]), atoi(arguments[2])};
  int64_t delay = atoll(arguments[3]);
  uint32_t head = 0, tail = 0;
  queue = malloc(sizeof *queue * PACKETS);
  for (;;) {
    struct timespec wait, *until = 0;
    if (head != tail) {
      int64_t left = queue[head % PACKETS].due - now_us();
      if (left < 0) left = 0;
      wait = (struct timespec){left / 1000000, left % 1000000 * 1000};
      until = &wait;
    }
    fd_set readable;
    FD_ZERO(&readable);
    FD_SET(fd[0], &readable), FD_SET(fd[1], &readable);
    pselect((fd[0] > fd[1] ? fd[0] : fd[1]) + 1, &readable, 0, 0, until, 0);
    int64_t now = now_us();
    for (int side = 0; side < 2; side++)
      while (FD_ISSET(fd[side], &readable) && tail - head < PACKETS) {
        struct packet *p = &queue[tail % PACKETS];
        if ((p->length = read(fd[side], p->data, LARGEST)) <= 0) break;
        if (fd[0] == fd[1]) swap_addresses(p->data);
        p->due = now + delay, p->to = fd[!side], tail++;
      }
    for (now = now_us(); head != tail && queue[head % PACKETS].due <= now; head++) {
      struct packet *p = &queue[head % PACKETS];
      if (write(p->to, p->data, p->length) < 0) continue; /* a full device drops it, as a wire would */
    }
  }
}
