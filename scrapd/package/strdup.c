// In zig's C library, these functions always use its own allocator, even if a program has replaced `malloc` and `free`
// (docs/decisions/0052). `realpath` calls the first one.
#include <stdlib.h>
#include <string.h>
#include <wchar.h>

char *strdup(const char *text) { return strndup(text, strlen(text)); }

char *strndup(const char *text, size_t limit) {
  size_t length = strnlen(text, limit);
  char *copy = calloc(length + 1, 1);
  return copy ? memcpy(copy, text, length) : NULL;
}

wchar_t *wcsdup(const wchar_t *text) {
  size_t length = wcslen(text);
  wchar_t *copy = calloc(length + 1, sizeof(wchar_t));
  return copy ? wmemcpy(copy, text, length) : NULL;
}
