# `ci/setup --accounts` reads this file with the name of each service that it installs.
[ "$1" != rabbitmq ] || debian_server rabbitmq-server rabbitmq-server.service epmd.{service,socket}
