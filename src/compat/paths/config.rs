//! The released paths below `holdfast::config`.

pub use holdfast_config::compat::{Config, load, load_dev, load_with_interfaces, load_with_interfaces as load_on};
pub use holdfast_config::{
    AuditStanza, Autopilot, BindAddress, BindAddress as Bind, ConfigError, DEFAULT_LEASE_TTL, HostPort, Listener, Log,
    Pem, RetryJoin, SealKind, SealStanza, ServedPaths, ServedPaths as Serves, ServiceRegistration, Storage,
    StorageKind, Telemetry, Tls, Url,
};

pub mod address {
    pub use holdfast_config::address::{HostPort, Url};
}

pub mod agent {
    pub use holdfast_config::agent::{
        AgentConfig, AgentListener, ApiProxy, AutoAuth, Cache, Command, Encryption, EnvTemplate, Exec, Method,
        MethodKind, Persist, SERVICE_ACCOUNT_TOKEN, Sink, Template, TemplateConfig, TemplateSource,
        TemplateSource as Text, TemplateText, UseToken, VaultStanza, VaultStanza as Vault, WaitRange,
        WaitRange as Wait, load,
    };
}

pub mod audit {
    pub use holdfast_config::audit::{AuditKind, AuditStanza};
}

pub mod auto_join {
    pub use holdfast_config::auto_join::{AddressType, AutoJoin, DnsSearch, InstanceSearch, PodSearch, Provider};
}

pub mod initialize {
    pub use holdfast_config::initialize::{
        Expression, InitPlan, InitRequest, Initialize, RequestName, ValueSource, ValueType,
    };
}

pub mod kubeconfig {
    pub use holdfast_config::kubeconfig::Kubeconfig;
}

pub mod listener {
    pub use holdfast_config::listener::{
        BindAddress, BindAddress as Bind, CIPHER_SUITES, ClientAuth, ForwardedFor, Listener, ProxyBehavior,
        ProxyProtocol, ServedPaths, ServedPaths as Serves, StatusPattern, StatusPattern as ForStatus, Tls, TlsVersion,
    };
}

pub mod lockout {
    pub use holdfast_config::lockout::{EVERYWHERE, Lockout, Lockouts};
}

pub mod logging {
    pub use holdfast_config::logging::{Level, Log, LogFormat, parse_max_files, parse_max_files as archives_kept};
}

pub mod options {
    pub use holdfast_config::options::{Options, Origin, Setting};
}

pub mod seal {
    pub use holdfast_config::seal::{SealKind, SealStanza};
}

pub mod storage {
    pub use holdfast_config::storage::{Autopilot, Pem, RetryJoin, Storage, StorageKind};
}

pub mod telemetry {
    pub use holdfast_config::telemetry::{Otlp, Telemetry};
}
