//! The auth methods of `login`: their parameters, and the text for `auth help`.

use crate::cli::env::Brand;
use crate::cli::output::wrap_text;

#[derive(Debug)]
pub struct Method {
    /// The type, and the default path.
    pub name: &'static str,
    about: &'static str,
    /// Purpose and arguments of each example.
    examples: &'static [(&'static str, &'static str)],
    /// Name and description of each parameter.
    settings: &'static [(&'static str, &'static str)],
}

pub fn find(name: &str) -> Option<&'static Method> {
    METHODS.iter().find(|method| method.name == name)
}

impl Method {
    /// Returns the text that `auth help` prints.
    pub fn help(&self, brand: &Brand) -> String {
        let program = &brand.program;
        let usage = match self.name {
            "token" => "login TOKEN [CONFIG K=V...]".to_string(),
            name => format!("login -method={name} [CONFIG K=V...]"),
        };
        let mut text = format!("Usage: {program} {usage}\n\n{}\n", wrap_text(self.about, 2));
        for (what, line) in self.examples {
            text.push_str(&format!("\n  {what}:\n\n      $ {program} {line}\n"));
        }
        text.push_str("\nConfiguration:\n");
        for (name, what) in self.settings {
            text.push_str(&format!("\n  {name}\n{}\n", wrap_text(what, 6)));
        }
        text.trim_end().to_string()
    }
}

const ROLE: (&str, &str) = ("role=<string>", "Name of the role to log in with.");
const MOUNT: (&str, &str) = ("mount=<string>", "Path at which the method is enabled. The flag -path does the same.");
const USERNAME: (&str, &str) =
    ("username=<string>", "Name of the user. The default is LOGNAME or USER of the environment.");
const PASSWORD: (&str, &str) = ("password=<string>", "Password of the user. Without it the command asks for it.");

pub static METHODS: &[Method] = &[
    Method {
        name: "token",
        about: "Logs in with an existing token. The command checks the token and stores it for the next commands.",
        examples: &[
            ("With a token as the argument", "login s.3jnbMAKl1i4YS3QoKdbHzGXq"),
            ("Without looking it up", "login token=s.3jnbMAKl1i4YS3QoKdbHzGXq lookup=false"),
        ],
        settings: &[
            ("token=<string>", "The token. Usually it is given without a key, or typed when the command asks for it."),
            ("lookup=<bool>", "Whether to look the token up. The default is true."),
        ],
    },
    Method {
        name: "userpass",
        about: "Logs in with a name and a password that this server stores.",
        examples: &[
            ("As sally, who types her password", "login -method=userpass username=sally"),
            ("As bob", "login -method=userpass username=bob password=secret"),
        ],
        settings: &[PASSWORD, USERNAME],
    },
    Method {
        name: "approle",
        about: "Logs in a machine with the id of its role and a secret id.",
        examples: &[("With both", "login -method=approle role_id=59d6d1ca secret_id=84896a0c")],
        settings: &[
            ("role_id=<string>", "The id of the role."),
            ("secret_id=<string>", "A secret id of that role, if the role asks for one."),
        ],
    },
    Method {
        name: "cert",
        about: "Logs in with the client certificate of the TLS connection. The flags -client-cert and -client-key, or the \
                variables of the same names, say which.",
        examples: &[
            (
                "Let the server choose a role that trusts the certificate",
                "login -method=cert -client-cert=cert.pem -client-key=key.pem",
            ),
            ("With a given role", "login -method=cert -client-cert=cert.pem -client-key=key.pem name=web"),
        ],
        settings: &[("name=<string>", "Name of the role. Without it the server tries all roles.")],
    },
    Method {
        name: "jwt",
        about: "Logs in with a signed token (JWT) of an issuer that the server trusts.",
        examples: &[("With a role", "login -method=jwt role=dev jwt=@token.jwt")],
        settings: &[("jwt=<string>", "The signed token."), ROLE],
    },
    Method {
        name: "oidc",
        about: "Logs in with a browser, at an identity provider that the server trusts. The provider sends the browser back \
                to a port of this machine; the role must allow that address as redirect URI.",
        examples: &[
            ("With the default role", "login -method=oidc"),
            (
                "On a machine without a browser, by a port that is forwarded",
                "login -method=oidc role=dev skip_browser=true",
            ),
        ],
        settings: &[
            ROLE,
            ("listenaddress=<string>", "Address to listen at. The default is localhost."),
            ("port=<string>", "Port to listen at. The default is 8250."),
            ("callbackmethod=<string>", "Scheme of the redirect URI: http, which is the default, or https."),
            ("callbackhost=<string>", "Host of the redirect URI. The default is localhost."),
            ("callbackport=<string>", "Port of the redirect URI. The default is that of port."),
            ("skip_browser=<bool>", "Only print the address. The default is false."),
        ],
    },
    Method {
        name: "kubernetes",
        about: "Logs in with the token of a Kubernetes service account.",
        examples: &[("From inside a pod", "login -method=kubernetes role=dev jwt=@token")],
        settings: &[("jwt=<string>", "The service account's token."), ROLE],
    },
    Method {
        name: "aws",
        about: "Logs in with an identity at AWS (IAM). The credentials are found as by the tools of AWS: in the \
                environment, a profile, the container or the machine. They are not sent to the server; it gets a signed \
                request to AWS. This method is a preview.",
        examples: &[
            ("With the role that has the name of the AWS identity", "login -method=aws"),
            (
                "If the server requires its name in a header",
                "login -method=aws role=dev header_value=vault.example.com",
            ),
        ],
        settings: &[
            ROLE,
            ("header_value=<string>", "The server's iam_server_id_header_value, if it has one."),
            (
                "region=<string>",
                "Region of the AWS STS endpoint; auto takes the region of the environment, the profile or the \
                 machine. The default is us-east-1.",
            ),
            ("aws_access_key_id=<string>", "Id of an access key, instead of the credentials that were found."),
            ("aws_secret_access_key=<string>", "Its secret."),
            ("aws_security_token=<string>", "The token of temporary credentials."),
            MOUNT,
        ],
    },
    Method {
        name: "azure",
        about: "Logs in with an identity at Azure: the application or the workload identity that the variables AZURE_* \
                name, or else the managed identity of the service or the machine. This method is a preview.",
        examples: &[
            ("On a machine with a managed identity", "login -method=azure role=dev"),
            ("With an existing token", "login -method=azure role=dev jwt=@token"),
        ],
        settings: &[
            ROLE,
            ("resource=<string>", "Audience of the token. The default is https://management.azure.com/."),
            ("client_id=<string>", "Client id of a user-assigned identity, if there are several."),
            ("object_id=<string>", "Object id of that identity, instead of client_id."),
            (
                "jwt=<string>",
                "An existing token. With it, also give subscription_id, resource_group_name, and vm_name, vmss_name or \
                 resource_id, if the role needs them.",
            ),
            MOUNT,
        ],
    },
    Method {
        name: "gcp",
        about: "Logs in with an identity at Google Cloud. The credentials are those of GOOGLE_APPLICATION_CREDENTIALS or \
                of gcloud. Without any, and without service_account, the command sends the identity token of the \
                machine. This method is a preview.",
        examples: &[
            ("On an instance, or with the key file of a service account", "login -method=gcp role=dev"),
            (
                "As a service account for which the credentials may sign",
                "login -method=gcp role=dev service_account=web@shop.iam.gserviceaccount.com",
            ),
        ],
        settings: &[
            ROLE,
            ("credentials=<string>", "Content or path of a credentials file."),
            ("service_account=<string>", "The service account. The default is that of the credentials."),
            ("jwt_exp=<duration>", "Lifetime of the signed token. The default is 10m."),
            ("jwt=<string>", "An existing token."),
            MOUNT,
        ],
    },
    Method {
        name: "github",
        about: "Logs in with a token of GitHub that may read the user's organizations and teams. This method is \
                a preview.",
        examples: &[("With a token that is typed", "login -method=github")],
        settings: &[
            (
                "token=<string>",
                "The token. The default is VAULT_AUTH_GITHUB_TOKEN; without it the command asks for it.",
            ),
            MOUNT,
        ],
    },
    Method {
        name: "ldap",
        about: "Logs in with the name and password of an LDAP directory.",
        examples: &[("As sally, who types her password", "login -method=ldap username=sally")],
        settings: &[PASSWORD, USERNAME],
    },
    Method {
        name: "radius",
        about: "Logs in with the name and password of a RADIUS server.",
        examples: &[("As sally, who types her password", "login -method=radius username=sally")],
        settings: &[PASSWORD, USERNAME],
    },
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::parse_command_line;

    #[test]
    fn examples_are_valid_commands() {
        for (_, line) in METHODS.iter().flat_map(|method| method.examples) {
            let parsed = parse_command_line(line.split(' ').map(str::to_string).collect());
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
    }

    #[test]
    fn help_has_the_layout_of_vaults_client() {
        let brand = Brand::of_program(std::ffi::OsStr::new("vault"));
        let text = find("userpass").unwrap().help(&brand);
        assert!(text.starts_with("Usage: vault login -method=userpass [CONFIG K=V...]\n\n  Logs in"), "{text}");
        assert!(text.contains("\n      $ vault login -method=userpass username=sally\n"), "{text}");
        assert!(text.contains("\nConfiguration:\n\n  password=<string>\n      Password of the user."), "{text}");
    }
}
