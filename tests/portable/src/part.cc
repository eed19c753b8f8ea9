// Threads, `stat` and `pow` have newer symbols in newer C libraries. The exception needs the C++ library and the unwinder.
#include <sys/stat.h>

#include <cmath>
#include <stdexcept>
#include <thread>

extern "C" double power_of_two(double exponent) {
    double result = 0;
    std::thread([&] {
        try {
            struct stat status;
            if (stat("/", &status) == 0) throw std::runtime_error(__FILE__);
        } catch (const std::exception&) {
            result = std::pow(2, exponent);
        }
    }).join();
    return result;
}
