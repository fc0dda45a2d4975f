// RocksDB calls std::condition_variable::wait. GCC 12 gave it a second symbol version, which the linker would choose and
// older libraries lack. The two differ only when a thread is cancelled. This routes the calls to the first version.
#define WAIT "_ZNSt18condition_variable4waitERSt11unique_lockISt5mutexE"

void first_version(void *condition, void *lock);
__asm__(".symver first_version," WAIT "@GLIBCXX_3.4.11");

// Hidden, because a newer library implements the first version by calling the second.
__attribute__((visibility("hidden"))) void routed(void *condition, void *lock) __asm__(WAIT);

void routed(void *condition, void *lock) { first_version(condition, lock); }
