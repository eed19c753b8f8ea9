# `ci/setup --accounts` reads this file with the name of each service that it installs. The other tests need the API server too.
[ "$1" != kubernetes ] || HOLDFAST_NEEDS_ALL=1 ci/setup --tests
