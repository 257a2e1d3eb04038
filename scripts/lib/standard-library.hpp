// The standard headers that nearly all of BoringSSL's 500 C++ files include. scripts/test precompiles them, because
// parsing them for each file takes about 40 % of the time that an unoptimized build spends on BoringSSL.
#include <algorithm>
#include <atomic>
#include <limits>
#include <memory>
#include <new>
#include <optional>
#include <string_view>
#include <type_traits>
#include <utility>
