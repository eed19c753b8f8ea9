# These two resources do not call RabbitMQ.
resource "vault_rabbitmq_secret_backend" "broker" {
  connection_uri            = "http://127.0.0.1:1"
  username                  = "admin"
  password                  = "sesame"
  verify_connection         = false
  username_template         = "v-{{random 12}}"
  default_lease_ttl_seconds = 600
}

resource "vault_rabbitmq_secret_backend_role" "app" {
  backend = vault_rabbitmq_secret_backend.broker.path
  name    = "app"
  tags    = "management,monitoring"

  vhost {
    host      = "/"
    configure = ""
    read      = ".*"
    write     = "^orders"
  }

  vhost_topic {
    host = "/"
    vhost {
      topic = "amq.topic"
      read  = ".*"
      write = ""
    }
  }
}

# Not imported: vault_rabbitmq_secret_backend
