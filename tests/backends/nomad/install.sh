# `ci/setup --accounts` reads this file with the name of each service that it installs.
[ "$1" != nomad ] || conda nomad=1.11.3
