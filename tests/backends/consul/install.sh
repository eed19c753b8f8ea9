# `ci/setup --accounts` reads this file with the name of each service that it installs. The other tests need Consul too.
[ "$1" != consul ] || HOLDFAST_NEEDS_ALL=1 ci/setup --tests
