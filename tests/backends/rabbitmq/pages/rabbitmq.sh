# A stand-in for the management API, because RabbitMQ starts slowly. `ci/accounts rabbitmq` uses the real one.
python3 /pages/rabbitmq.py &
export ADMIN_PASSWORD=unchecked MANAGEMENT_URL=http://127.0.0.1:15672
until_ok curl -s "$MANAGEMENT_URL"
develop
