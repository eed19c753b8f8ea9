//! Names every public path of the library in release 0.1.0 (aafa7ad4). Programs that were written for it must still
//! compile, so an item that gets another name or place keeps its old path by a hidden re-export. Never remove a line.
#![allow(unused_imports, reason = "the imports are the test")]

use holdfast::agent::files::{Access as _, write as _};
use holdfast::agent::proxy::{Former as _, Proxy as _};
use holdfast::agent::template::{Variables as _, check as _, run as _, run_variables as _};
use holdfast::agent::{
    DRAIN as _, Login as _, Part as _, Shared as _, Start as _, Stop as _, load as _, run as _, serve as _,
};
use holdfast::api::handle as _;
use holdfast::archive::pairs::{Pairs as _, length as _, put as _};
use holdfast::archive::{
    ArchiveError as _, FORMAT as _, META as _, Meta as _, Own as _, Part as _, Reader as _, SEALED_SUMS as _,
    STATE as _, SUMS as _, WITH_TEXT_KEYS as _, Writer as _, sums_text as _,
};
use holdfast::audit::broker::{
    Broker as _, DeviceHealth as _, OTHERS_HANG as _, Refused as _, Trial as _, Wanted as _,
};
use holdfast::audit::chain::{
    Link as _, START as _, TAIL_BYTES as _, UNSIGNED_LINES as _, follows as _, signer as _, split as _,
};
use holdfast::audit::choice::{Choice as _, Exclusions as _};
use holdfast::audit::condition::{Condition as _, Find as _, Selector as _};
use holdfast::audit::definition::{Definition as _, StandIn as _};
use holdfast::audit::entry::{Event as _, Logged as _, MountInfo as _, Outcome as _};
use holdfast::audit::options::{
    Confines as _, FileTarget as _, Format as _, Options as _, Origin as _, Rotation as _, Target as _, TlsTarget as _,
};
use holdfast::audit::redact::{HASH_PREFIX as _, Redactor as _};
use holdfast::audit::{
    Broker as _, Choice as _, Confines as _, Definition as _, DeviceHealth as _, Event as _, Logged as _,
    MountInfo as _, Options as _, Origin as _, Outcome as _, Refused as _, StandIn as _,
};
use holdfast::auth::approle::AppRole as _;
use holdfast::auth::aws::Aws as _;
use holdfast::auth::cert::Cert as _;
use holdfast::auth::jwt::Jwt as _;
use holdfast::auth::kubernetes::Kubernetes as _;
use holdfast::auth::ldap::Ldap as _;
use holdfast::auth::userpass::Userpass as _;
use holdfast::aws::{
    Client as _, DEFAULT_REGION as _, Endpoint as _, Error as _, KeyState as _, Keys as _, Options as _, Refusal as _,
    Service as _, check_built as _, home_region as _, is_region as _, sts_hosts as _,
};
use holdfast::backend::endpoint::{Endpoint as _, Exists as _, Serve as _, exists as _, handle as _, run as _};
use holdfast::backend::json::{decode as _, encode as _, get as _, put as _};
use holdfast::backend::passwords::{Stored as _, key as _, make as _};
use holdfast::backend::token_params::{FIELDS as _, OLDER as _, TokenParams as _};
use holdfast::backend::view::MountView as _;
use holdfast::backend::{
    Alias as _, Backend as _, Call as _, Done as _, Effect as _, Intent as _, Kept as _, Login as _, MountTxn as _,
    NewLease as _, Outside as _, Renewal as _, TokenParams as _, Write as _,
};
use holdfast::barrier::cipher::Key as _;
use holdfast::barrier::keyring::{KeyInfo as _, Keyring as _};
use holdfast::barrier::root::RootKey as _;
use holdfast::barrier::txn::BarrierTxn as _;
use holdfast::barrier::{
    Barrier as _, BarrierError as _, BarrierTxn as _, KeyInfo as _, Keyring as _, RootKey as _, rotate as _,
};
use holdfast::catalog::{
    AUTH_KINDS as _, Brought as _, KINDS as _, bring as _, check_options as _, find as _, has as _, is_versioned as _,
};
use holdfast::cidr::{Cidr as _, CidrError as _, allows as _, holds as _, texts as _};
use holdfast::cli::args::{
    Cli as _, Invocation as _, boolean as _, duration as _, find as _, integer as _, is_group as _, pair as _,
    parse as _, unsigned as _,
};
use holdfast::cli::commands::agent::{Agent as _, AgentCommand as _, Flags as _, proxy as _, run as _};
use holdfast::cli::commands::audit::{Audit as _, Disable as _, Enable as _, List as _, run as _};
use holdfast::cli::commands::audit_files::{each_line as _, with_archives as _};
use holdfast::cli::commands::audit_override::{AuditOverride as _, run as _};
use holdfast::cli::commands::audit_query::{Query as _, run as _};
use holdfast::cli::commands::audit_verify::{Verify as _, run as _};
use holdfast::cli::commands::auth::{Auth as _, Enable as _, Help as _, Tune as _, run as _};
use holdfast::cli::commands::autopilot::{Autopilot as _, NoArgs as _, SetConfig as _, run as _};
use holdfast::cli::commands::data::{
    Delete as _, List as _, Listing as _, Patch as _, Read as _, Unwrap as _, Write as _, delete as _, list as _,
    patch as _, read as _, scan as _, unwrap as _, write as _,
};
use holdfast::cli::commands::debug::{Debug as _, run as _};
use holdfast::cli::commands::diagnose::{Diagnose as _, run as _};
use holdfast::cli::commands::generate_config::{GenerateConfig as _, run as _};
use holdfast::cli::commands::generate_root::{GenerateRoot as _, run as _};
use holdfast::cli::commands::kv::{
    Delete as _, EnableVersioning as _, Get as _, Kv as _, List as _, Mount as _, Patch as _, Put as _, Rollback as _,
    Versions as _, path_header as _, run as _, section as _,
};
use holdfast::cli::commands::kv_metadata::{
    Args as _, Metadata as _, PatchArgs as _, PutArgs as _, Settings as _, run as _,
};
use holdfast::cli::commands::kv_place::Place as _;
use holdfast::cli::commands::lease::{Lease as _, Lookup as _, Renew as _, Revoke as _, run as _};
use holdfast::cli::commands::login::{Login as _, run as _};
use holdfast::cli::commands::login_methods::{METHODS as _, Method as _, find as _};
use holdfast::cli::commands::monitor::{Monitor as _, run as _};
use holdfast::cli::commands::mount::{
    Enable as _, Kind as _, List as _, Move as _, PathArg as _, Settings as _, Ttl as _, disable as _, enable as _,
    enable_versioning as _, list as _, read_all as _, relocate as _, tune as _,
};
use holdfast::cli::commands::operator::{
    Init as _, NoArgs as _, Operator as _, Seal as _, Unseal as _, pgp_keys as _, run as _,
};
use holdfast::cli::commands::path_help::{PathHelp as _, run as _};
use holdfast::cli::commands::pki::{Pki as _, run as _};
use holdfast::cli::commands::policy::{Args as _, FmtArgs as _, NoArgs as _, Policy as _, WriteArgs as _, run as _};
use holdfast::cli::commands::raft::{
    Join as _, ListPeers as _, Raft as _, Recover as _, RemovePeer as _, ServerId as _, run as _,
};
use holdfast::cli::commands::rekey::{REKEY as _, ROTATE as _, Rekey as _, Way as _, run as _};
use holdfast::cli::commands::secrets::{Enable as _, Secrets as _, Tune as _, run as _};
use holdfast::cli::commands::server::{LogFlags as _, Server as _};
use holdfast::cli::commands::snapshot::{Inspect as _, Restore as _, Save as _, Snapshot as _, run as _};
use holdfast::cli::commands::snapshot_auto::{Auto as _, Name as _, Status as _, Write as _, run as _};
use holdfast::cli::commands::ssh::{Ssh as _, run as _};
use holdfast::cli::commands::status::{Status as _, run as _, show as _};
use holdfast::cli::commands::token::{
    Capabilities as _, Create as _, Lookup as _, Renew as _, Revoke as _, Token as _, run as _,
};
use holdfast::cli::commands::transit::{Import as _, Transit as _, run as _};
use holdfast::cli::commands::version::{Version as _, VersionHistory as _, history as _, run as _};
use holdfast::cli::commands::{
    Command as _, Print as _, PrintToken as _, at_most_one as _, clean_path as _, exactly as _, first as _,
    incorrect as _, run as _,
};
use holdfast::cli::completion::{Completion as _, candidates as _, for_bash as _, run as _};
use holdfast::cli::context::{Context as _, Global as _, failure as _};
use holdfast::cli::data::{Stdin as _, open_error as _, parse as _, parse_kv as _, read as _};
use holdfast::cli::env::{Brand as _, Env as _};
use holdfast::cli::help::texts::{TEXTS as _, Text as _};
use holdfast::cli::help::{incomplete as _, text as _};
use holdfast::cli::near::{hint as _, nearest as _};
use holdfast::cli::output::{
    Format as _, err as _, field as _, json_text as _, list as _, map as _, out as _, out_raw as _, secret as _,
    structured as _, warnings as _, wrap as _, written as _,
};
use holdfast::cli::policy_format::format as _;
use holdfast::cli::progress::{Progress as _, during as _, measured as _};
use holdfast::cli::prompt::hidden as _;
use holdfast::cli::table::{
    Row as _, columns as _, detailed_keys as _, key_value as _, map as _, map_header as _, padded as _,
    secret_rows as _, table as _,
};
use holdfast::cli::token_helper::{get as _, store as _};
use holdfast::cli::value::{
    field_text as _, go_text as _, go_time as _, human_duration as _, quoted_list as _, secret_field as _,
};
use holdfast::cli::yaml::document as _;
use holdfast::cli::{EXIT_LOCAL as _, EXIT_NO_COMMAND as _, EXIT_SERVER as _, Failure as _, Outcome as _, run as _};
use holdfast::client::address::{Address as _, Target as _};
use holdfast::client::api::{
    InitRequest as _, InitResponse as _, Leader as _, RaftPeer as _, SealStatus as _, is_never as _,
};
use holdfast::client::config::ClientConfig as _;
use holdfast::client::encode::{pairs as _, path as _, query as _};
use holdfast::client::error::{ApiError as _, ClientError as _};
use holdfast::client::login::aws::{AwsLogin as _, signed as _};
use holdfast::client::pass::{Broken as _, Passed as _, PassedAnswer as _, PassedBody as _, Rest as _};
use holdfast::client::proxy::{Proxies as _, Proxy as _};
use holdfast::client::rate::{Gate as _, RateLimit as _};
use holdfast::client::secret::{ApiAuth as _, ApiSecret as _, WrapInfo as _};
use holdfast::client::tls::{TlsFiles as _, config as _, connect as _};
use holdfast::client::{
    Address as _, ApiError as _, ApiRequest as _, ApiResponse as _, ApiSecret as _, Client as _, ClientConfig as _,
    ClientError as _, TlsFiles as _,
};
use holdfast::config::address::{HostPort as _, Url as _};
use holdfast::config::agent::{
    AgentConfig as _, AgentListener as _, ApiProxy as _, AutoAuth as _, Cache as _, Command as _, Encryption as _,
    EnvTemplate as _, Exec as _, Method as _, MethodKind as _, Persist as _, SERVICE_ACCOUNT_TOKEN as _, Sink as _,
    Template as _, TemplateConfig as _, TemplateText as _, Text as _, UseToken as _, Vault as _, Wait as _, load as _,
};
use holdfast::config::audit::{AuditKind as _, AuditStanza as _};
use holdfast::config::listener::{
    Bind as _, CIPHER_SUITES as _, ClientAuth as _, ForStatus as _, ForwardedFor as _, Listener as _,
    ProxyBehavior as _, ProxyProtocol as _, Serves as _, Tls as _, TlsVersion as _,
};
use holdfast::config::lockout::{EVERYWHERE as _, Lockout as _, Lockouts as _};
use holdfast::config::logging::{Level as _, Log as _, LogFormat as _, archives_kept as _};
use holdfast::config::options::{Options as _, Origin as _, Setting as _};
use holdfast::config::seal::{SealKind as _, SealStanza as _};
use holdfast::config::storage::{Autopilot as _, Pem as _, RetryJoin as _, Storage as _, StorageKind as _};
use holdfast::config::telemetry::{Otlp as _, Telemetry as _};
use holdfast::config::{
    AuditStanza as _, Autopilot as _, Bind as _, Config as _, ConfigError as _, DEFAULT_LEASE_TTL as _, HostPort as _,
    Listener as _, Log as _, Pem as _, RetryJoin as _, SealKind as _, SealStanza as _, Serves as _,
    ServiceRegistration as _, Storage as _, StorageKind as _, Telemetry as _, Tls as _, Url as _, load as _,
    load_dev as _, load_on as _,
};
use holdfast::core::{AuditSettings as _, Core as _, Inner as _, Settings as _};
use holdfast::duration::{go_text as _, parse as _};
use holdfast::engines::cubbyhole::{Cubbyhole as _, decode as _, encode as _, prefix as _};
use holdfast::engines::database::Database as _;
use holdfast::engines::kv1::Kv1 as _;
use holdfast::engines::kv2::Kv2 as _;
use holdfast::engines::pki::Pki as _;
use holdfast::engines::ssh::Ssh as _;
use holdfast::engines::template::{Values as _, name as _};
use holdfast::engines::tools::{base64 as _, hash as _, random as _};
use holdfast::engines::totp::Totp as _;
use holdfast::engines::transit::Transit as _;
use holdfast::flag::parse as _;
use holdfast::hcl::{
    Block as _, Body as _, Item as _, MAX_DEPTH as _, Node as _, SyntaxError as _, Value as _, parse as _,
};
use holdfast::http::app::App as _;
use holdfast::http::body::{Budget as _, Held as _, discard as _, pieces as _, read as _};
use holdfast::http::connection::{Limits as _, Origin as _, serve as _};
use holdfast::http::connections::Usage as _;
use holdfast::http::cors::{Permission as _, judge as _, names_origin as _};
use holdfast::http::error::{Refusal as _, panicked as _, reply as _, timed_out as _};
use holdfast::http::fields::{of_body as _, of_pairs as _, pairs as _, percent_decode as _};
use holdfast::http::forward::{ForwardedAnswer as _, ForwardedRequest as _, serve as _, served as _};
use holdfast::http::forwarded_for::client as _;
use holdfast::http::headers::{Custom as _, ForStatus as _, Headers as _, Sent as _, parse as _};
use holdfast::http::health::{answer as _, is_health as _, reply as _};
use holdfast::http::listener::{Address as _, ListenError as _, ListenerOptions as _, Server as _};
use holdfast::http::proxy_protocol::accept as _;
use holdfast::http::reply::{Answer as _, JSON as _, Reply as _};
use holdfast::http::response::{reply as _, whole as _};
use holdfast::http::router::{Head as _, head as _};
use holdfast::http::self_signed::{SelfSigned as _, self_signed as _};
use holdfast::http::service::{Panicked as _, Service as _, UnderWay as _, run as _};
use holdfast::http::tls::{ALPN_HTTP2 as _, Staged as _, Tls as _, TlsError as _};
use holdfast::http::{
    Address as _, ForwardedAnswer as _, ForwardedRequest as _, Handler as _, HealthFacts as _, ListenError as _,
    ListenerOptions as _, Refusal as _, Reply as _, SelfSigned as _, Server as _, Tls as _, TlsError as _,
    self_signed as _,
};
use holdfast::identity::alias::{fold as _, fold_at as _};
use holdfast::identity::record::{Alias as _, Entity as _, Group as _};
use holdfast::identity::store::{
    change_entity as _, change_group as _, entity as _, entity_by_alias as _, entity_by_alias_id as _,
    entity_by_name as _, entity_key as _, group as _, group_by_alias as _, group_by_alias_id as _, group_by_name as _,
    group_key as _, members_prefix as _, merged_into as _,
};
use holdfast::identity::template::value as _;
use holdfast::identity::{Alias as _, Entity as _, Group as _, check_metadata as _};
use holdfast::lease::claims::{Claim as _, Claims as _};
use holdfast::lease::keys::{
    Due as _, all_of_token as _, behind as _, due as _, id_of as _, is_urgent as _, of_mount as _, of_token as _,
    parse_of_token as _, parse_timed as _, place as _, record as _, retry as _,
};
use holdfast::lease::steady::ExpiryClock as _;
use holdfast::lease::store::{create as _, end as _, get as _, is_ending as _, remove as _, update as _};
use holdfast::lease::{
    CLUSTER_VERSION as _, IRREVOCABLE_AFTER as _, Lease as _, MountId as _, new_id as _, path_of as _,
};
use holdfast::limits::agent::{
    BODY_HELD as _, BODY_PART_TIME as _, CACHE_BYTES as _, CACHE_ENTRIES as _, CONNECTIONS as _, DRAIN as _,
    LOGIN_WAIT as _, PLAIN_PATHS as _, RENEWAL_PAUSE as _, RENEWALS_AT_ONCE as _,
};
use holdfast::limits::http::{
    ACCEPT_PAUSE as _, BODY_PIECE as _, BODY_PIECE_TIME as _, BODY_SMALL as _, BODY_WAIT as _, CONNECTIONS as _,
    CROWDED as _, DISCARD_TIME as _, HANDSHAKE_TIME as _, HEAD_BYTES as _, HEAD_BYTES_CROWDED as _,
    HEAD_BYTES_HTTP2 as _, HEAD_SMALL as _, HEAD_TIME as _, HTTP2_STREAMS as _, IDLE_TIME as _, JSON_DEPTH as _,
    JSON_VALUES as _, LARGE_BODIES_AT_ONCE as _, LONG_HEADS_AT_ONCE as _, PATH_BYTES as _, QUERY_PAIRS as _,
    REQUEST_DURATION as _, REQUEST_SIZE as _, REQUESTS as _, ROOM_AT_ONCE as _, ROOM_IDLE as _, ROOM_PAUSE as _,
    SMALL_BODIES_AT_ONCE as _, TOKEN_BYTES as _,
};
use holdfast::limits::{
    ACME_ACCOUNTS_TIDIED as _, ACME_CONTACTS as _, ACME_NAMES as _, ACME_NONCES as _, ACME_ORDERS_TIDIED as _,
    ACTIVE_POLL as _, ACTIVE_WAIT as _, AUDIT_BATCH_BYTES as _, AUDIT_DEVICES as _, AUDIT_QUEUE_BYTES as _,
    AUDIT_TRIALS as _, DISK_RESERVE as _, ENTRY_BYTES_CEILING as _, ENTRY_BYTES_MAX as _, FORWARD_DEADLINE as _,
    GROUPS_OF_A_LOGIN as _, GROUPS_OF_AN_ENTITY as _, IDENTITY_CHANGES as _, KEY_USES as _, LAST_USE as _,
    LEASE_COUNTERS as _, LEASE_SECRET_BYTES as _, LIST_PAGE as _, LOCKOUT_NAMES as _, Limits as _,
    MESSAGE_BYTES_MAX as _, MOUNTS_MAX as _, OCSP_CERTIFICATES as _, OUTSIDE as _, OUTSIDE_LATE as _,
    PGP_KEY_BYTES as _, PGP_SIGNATURES as _, PKI_ISSUERS as _, PKI_REVOKED as _, PROPOSAL_DEADLINE as _,
    PROPOSALS_BYTES_MAX as _, QUESTIONS_MAX as _, RATED_CLIENTS as _, TOKEN_BYTES_MAX as _, TOKEN_DEPTH_MAX as _,
    TRANSIT_BATCH as _, TRANSIT_KEYS_KEPT as _, TRANSIT_RSA_BATCH as _,
};
use holdfast::logical::endpoint::{
    Endpoint as _, Row as _, Served as _, delete as _, list as _, patch as _, read as _, update as _,
};
use holdfast::logical::envelope::{render as _, render_open as _, write_json as _};
use holdfast::logical::error::{Error as _, Result as _};
use holdfast::logical::pattern::{Params as _, begins as _, names as _, params as _};
use holdfast::logical::request::{Access as _, Client as _, Operation as _, Request as _, object as _};
use holdfast::logical::response::{Auth as _, Lease as _, Raw as _, Response as _, WrapInfo as _};
use holdfast::logical::route::{
    Access as _, Audit as _, Field as _, Kind as _, Node as _, Params as _, Shape as _, Verb as _, Wrapping as _,
};
use holdfast::logical::upload::Upload as _;
use holdfast::logical::{
    Access as _, Auth as _, Client as _, Endpoint as _, Error as _, Lease as _, Operation as _, Raw as _, Request as _,
    Response as _, Result as _, Upload as _, WrapInfo as _,
};
use holdfast::mounts::Mounts as _;
use holdfast::node::admit::{JoinReply as _, challenge as _, grant as _, serve_cluster_port as _};
use holdfast::node::auto_unseal::{Schedule as _, Seal as _};
use holdfast::node::seal_driver::follow_seal as _;
use holdfast::node::{Node as _, Parts as _, Settings as _};
use holdfast::objects::{
    AzureAccess as _, AzureOptions as _, Options as _, S3Access as _, S3Encryption as _, S3Options as _, Store as _,
    StoreError as _,
};
use holdfast::outbound::address::{Address as _, Target as _};
use holdfast::outbound::body::{Body as _, Parts as _};
use holdfast::outbound::pool::{Answer as _, Broken as _, Pool as _};
use holdfast::outbound::proxy::{Proxies as _, Proxy as _};
use holdfast::outbound::tls::{TlsFiles as _, config as _, connect as _};
use holdfast::outbound::{
    Address as _, Answer as _, Body as _, Broken as _, Http as _, HttpOptions as _, Parts as _, Proxies as _,
    Request as _, Streamed as _, TlsFiles as _, excerpt as _,
};
use holdfast::policy::acl::{Acl as _, Ask as _, Verdict as _};
use holdfast::policy::builtin::{DEFAULT_TEXT as _, RESPONSE_WRAPPING_TEXT as _, unwritten as _};
use holdfast::policy::capability::{Capabilities as _, Capability as _};
use holdfast::policy::name::{
    DEFAULT as _, MAX_NAME_BYTES as _, NameError as _, RESPONSE_WRAPPING as _, ROOT as _, assignable as _,
    deletable as _, fold as _, fold_all as _, fold_each as _, writable as _,
};
use holdfast::policy::parameters::Parameters as _;
use holdfast::policy::parse::{MAX_POLICY_BYTES as _, ParseError as _, PathRule as _, Policy as _};
use holdfast::policy::password::PasswordPolicy as _;
use holdfast::policy::path::{
    MAX_PATH_BYTES as _, PathError as _, canonical as _, listed as _, with_policy_folded as _,
};
use holdfast::policy::pattern::Pattern as _;
use holdfast::policy::root_paths::sudo_required as _;
use holdfast::policy::template::{Allowed as _, Filled as _, fill as _};
use holdfast::policy::{
    Acl as _, Ask as _, Capabilities as _, Capability as _, ParseError as _, PathRule as _, Policy as _, Verdict as _,
    sudo_required as _,
};
use holdfast::raft::address_book::{
    AddressBook as _, AddressRecord as _, MAX_CARDS as _, PEERS_FILE as _, PeerCard as _, Start as _, Unsound as _,
};
use holdfast::raft::command::{
    Applied as _, Batch as _, Body as _, Check as _, Command as _, DecodeError as _, FORMAT as _, Outcome as _,
    RangeCheck as _, Write as _,
};
use holdfast::raft::grant::{Grant as _, PublicKey as _, SignatureBytes as _};
use holdfast::raft::identity::{Cluster as _, IDENTITY_FILE as _, Identity as _, IdentityError as _, KEY_FILE as _};
use holdfast::raft::join::granter::{Context as _, challenge as _, grant as _};
use holdfast::raft::join::joiner::{Joiner as _, Opened as _, accept as _, answer as _};
use holdfast::raft::join::{
    Answer as _, Challenge as _, Granted as _, JoinError as _, SealAccess as _, decode as _, encode as _,
};
use holdfast::raft::lineage::{Succeeded as _, key as _};
use holdfast::raft::log::{Figures as _, Latency as _, Log as _, OpenError as _, Options as _};
use holdfast::raft::node::{Changes as _, MemberStatus as _, Options as _, ProposeError as _, Raft as _};
use holdfast::raft::read_index::{Answer as _, ReadIndexError as _};
use holdfast::raft::recover::{PEERS as _, Recovered as _};
use holdfast::raft::restore::{Fetch as _, Incoming as _, Staged as _};
use holdfast::raft::settings::{Timing as _, config as _};
use holdfast::raft::sites::{
    Adopt as _, Change as _, Follow as _, Followed as _, Mark as _, Mode as _, Position as _, REFUSAL as _,
    SiteWrites as _, Source as _, Standing as _, Step as _, Steps as _, Turn as _, is_sent as _,
};
use holdfast::raft::snapshot::{
    Checkpoint as _, Contents as _, FileEntry as _, MAX_CHUNK as _, Manifest as _, ManifestError as _, Staging as _,
    StagingError as _,
};
use holdfast::raft::start::{Setup as _, StartError as _, not_of_another as _};
use holdfast::raft::state::{
    EngineKind as _, Extent as _, Fingerprint as _, Hashes as _, Listener as _, Meta as _, OpenError as _, Pages as _,
    Pair as _, SetHash as _, Site as _, State as _, Versioned as _,
};
use holdfast::raft::state_machine::{
    Builder as _, LogSync as _, MAX_FLUSH_BYTES as _, Options as _, StateMachine as _, StateSnapshot as _,
};
use holdfast::raft::transport::admission::{
    Answer as _, Fitness as _, FitnessReport as _, Hello as _, Introduction as _, PROTOCOL as _, REMOVED as _,
    Removal as _,
};
use holdfast::raft::transport::frame::{
    CANCEL as _, DECLINED as _, FAILED as _, Frame as _, FrameError as _, MAX_BODY as _, MORE as _, ONE_WAY as _,
    RESPONSE as _, put as _, read as _, take as _, write as _,
};
use holdfast::raft::transport::kind::Kind as _;
use holdfast::raft::transport::network::{Network as _, NetworkFactory as _};
use holdfast::raft::transport::raft_server::{Served as _, serve as _};
use holdfast::raft::transport::snapshot::{Gap as _, SnapshotSink as _, SnapshotSource as _};
use holdfast::raft::transport::tls::{Proven as _, Tls as _};
use holdfast::raft::transport::{
    CallError as _, DialError as _, Fitness as _, Handler as _, JoinReply as _, Kind as _, LogLostHook as _,
    PeerInfo as _, PeerStatus as _, Purpose as _, REMOVED as _, Removal as _, RemovedHook as _, Served as _,
    SiteLine as _, Transport as _, TransportConfig as _, messages as _,
};
use holdfast::raft::types::{
    EndOf as _, Entry as _, Incarnation as _, LogId as _, Member as _, SnapshotMeta as _, StoredMembership as _,
    TypeConfig as _, Vote as _,
};
use holdfast::raft::version::{FIRST as _, KNOWN as _, REPLICATES as _, RESTORES as _};
use holdfast::raft::{MemberStatus as _, ProposeError as _, Raft as _, ReadIndexError as _, lead as _};
use holdfast::records::codec::{
    Added as _, Record as _, Unreadable as _, cluster_version as _, decode as _, decode_at as _, encode as _,
};
use holdfast::records::key_text::{length as _, parse as _, put as _};
use holdfast::records::plain::{
    ClusterVersion as _, Init as _, Keyring as _, Lifted as _, Removed as _, RootKey as _, SealConfig as _,
    SealRecord as _, SealedCount as _, unseal_message as _,
};
use holdfast::records::schema::{
    AUTOPILOT as _, CHALLENGE_KEY as _, CLUSTER_KEY as _, COOKIE_KEY as _, HANDED_ROOT_KEY as _, Kind as _,
    LIFTED as _, NAMES as _, NAMESPACE_ROOT as _, OPERATION_TOKENS as _, REMOVALS as _, SEALED_FROM as _,
    SHARES_KEY as _, SUFFRAGES as _, TOKEN_SALT as _, VERSIONS as _, after as _, family as _, is_of_site as _,
    is_sealed as _, key as _, mount_prefix as _, of_the_cluster as _, prefix_end as _, prefixes_of_site as _,
    seal_keys as _, shown as _,
};
use holdfast::replication::{Parts as _, Replication as _};
use holdfast::runtime::child::Child as _;
use holdfast::runtime::clock::{Clock as _, ClockSource as _, UnixTime as _};
use holdfast::runtime::disk::{
    AppendError as _, Disk as _, DiskSource as _, Entry as _, File as _, FileSource as _, Lock as _, Open as _,
    OpenLog as _,
};
use holdfast::runtime::entropy::Entropy as _;
use holdfast::runtime::mem_disk::{Image as _, MemDisk as _};
use holdfast::runtime::net::{
    DatagramSource as _, Datagrams as _, Interface as _, Io as _, Listener as _, ListenerSource as _, Network as _,
    NetworkSource as _, Peer as _, SocketFile as _, Stream as _,
};
use holdfast::runtime::offload::{Job as _, Offload as _, OffloadSource as _, Pool as _};
use holdfast::runtime::point::{die_at as _, mutant as _, panic_at as _};
use holdfast::runtime::raft_rt::{RaftRuntime as _, scope as _};
use holdfast::runtime::real::{
    HostTexts as _, Process as _, address_of as _, attached as _, disk as _, give as _,
    give_to_owner_of_directory as _, host as _, host_name as _, is_pipe as _, keep_to_owner as _, mode as _,
    network as _, offload as _, open_in_browser as _, other_owner as _, owner_locked_out as _, owner_to_keep as _,
    process as _, shell as _, tell_manager as _, tell_manager_of_reload as _, write_only_in as _,
};
use holdfast::runtime::trace::{Trace as _, TraceSink as _};
use holdfast::runtime::{
    Clock as _, Disk as _, Entropy as _, File as _, Listener as _, Network as _, Offload as _, Pool as _, Runtime as _,
    Stream as _, Trace as _, UnixTime as _,
};
use holdfast::seal::auto::{AutoSeal as _, Recovery as _, SealKeyCopy as _, opened_by as _, without_root_key as _};
use holdfast::seal::init::{
    AutoInit as _, ClusterKey as _, Init as _, decode as _, encode as _, init as _, init_auto as _, share_texts as _,
};
use holdfast::seal::key::{ChallengeKey as _, SHAMIR as _, SealKey as _, SharesKey as _};
use holdfast::seal::kms::{
    AwsKms as _, AwsOptions as _, AzureKeyVault as _, AzureOptions as _, GoogleKms as _, GoogleOptions as _, Kms as _,
    KmsError as _, Remedy as _, Setting as _, StaticKeys as _, Transit as _, TransitOptions as _, Wrapped as _,
    open as _, probe as _,
};
use holdfast::seal::params::Params as _;
use holdfast::seal::pgp::{PgpError as _, Recipient as _, Recipients as _, from_file as _};
use holdfast::seal::rekey::{NewSeal as _, Rekeyed as _, first_recovery as _, rekey as _};
use holdfast::seal::shamir::{ShamirError as _, combine as _, split as _};
use holdfast::seal::unseal::UnsealProgress as _;
use holdfast::seal::{
    ChallengeKey as _, ClusterKey as _, Init as _, Params as _, SealError as _, SealKey as _, SharesKey as _,
    UnsealProgress as _, init as _, rekey as _,
};
use holdfast::secret::Secret as _;
use holdfast::server::args::{LogArgs as _, ServerArgs as _};
use holdfast::server::audit_override::{set as _, show as _};
use holdfast::server::diagnose::{CHECKS as _, Finding as _, Status as _, diagnose as _, to_json as _};
use holdfast::server::recover::{Recovered as _, recover as _};
use holdfast::server::{
    Environment as _, LogArgs as _, Node as _, ServerArgs as _, ServerError as _, Tuning as _, can_read_again as _,
    hold_signals as _, in_memory as _, interfaces as _, run as _, variables as _, write_pid_file as _,
};
use holdfast::state::{Secrets as _, SharedState as _, Unsealed as _};
use holdfast::storage::txn::{Sealed as _, Txn as _};
use holdfast::storage::{Sealed as _, Txn as _};
use holdfast::telemetry::export::{Exporter as _, Host as _, Style as _};
use holdfast::telemetry::follow::{FOLLOWERS_MAX as _, Follower as _};
use holdfast::telemetry::log::{
    LogError as _, LogHandle as _, LogLayer as _, init as _, start as _, without_tokens as _,
};
use holdfast::telemetry::log_throttle::LogThrottle as _;
use holdfast::telemetry::metrics::{BOUNDS as _, Metrics as _, UnderWay as _};
use holdfast::telemetry::naming::{Named as _, Naming as _};
use holdfast::telemetry::otlp::{Parent as _, Resource as _, Span as _, Tracer as _, traces as _};
use holdfast::telemetry::profile::take as _;
use holdfast::telemetry::render::{OPENMETRICS_TYPE as _, PROMETHEUS_TYPE as _, preferred as _};
use holdfast::telemetry::table::{ALL as _, Kind as _, Metric as _, Spec as _, TABLE as _};
use holdfast::telemetry::times::{PARTS as _, Part as _, Times as _};
use holdfast::telemetry::window::{INTERVAL as _, QUANTILES as _, Seen as _, Window as _};
use holdfast::telemetry::{
    Exporter as _, Follower as _, LogError as _, LogHandle as _, LogThrottle as _, Metric as _, Metrics as _,
    Naming as _, Part as _, Times as _, log_file as _,
};
use holdfast::template::{
    Caller as _, Error as _, Function as _, Functions as _, OUTPUT_MAX as _, Query as _, Record as _, Rendered as _,
    SOURCE_MAX as _, Stop as _, Syntax as _, Template as _, Value as _, World as _, Written as _, layout as _,
};
use holdfast::text::yaml::document as _;
use holdfast::text::{NotText as _, decode as _, lines as _};
use holdfast::token::batch::{PREFIX as _, is_batch as _, open as _, seal as _};
use holdfast::token::cidr::{Cidr as _, CidrError as _, allows as _, holds as _, texts as _};
use holdfast::token::entry::{Entry as _, Login as _};
use holdfast::token::grant::{Asked as _, GrantError as _, policies as _};
use holdfast::token::id::{
    Hash as _, ROOT_LENGTH_OF_VAULT as _, SERVICE as _, SERVICE_LENGTH as _, Salt as _, accessor as _, service as _,
    service_of_length as _,
};
use holdfast::token::jwt::{Claims as _, decode as _, encode as _};
use holdfast::token::keys::{
    accessor as _, all_orphaning as _, all_revoking as _, child as _, child_of as _, children as _, expired_until as _,
    expiry as _, expiry_of as _, orphaning as _, orphaning_of as _, revoking as _, revoking_of as _, tidying as _,
    token as _, token_of as _,
};
use holdfast::token::role::{OlderNames as _, Role as _, TokenType as _, glob as _, is_name as _, is_path_suffix as _};
use holdfast::token::store::{
    by_accessor as _, create as _, expired as _, get as _, make_orphans as _, record as _, remove_record as _,
    revoke as _, revoke_before_orphaning as _, revoke_whole as _, update as _,
};
use holdfast::token::ttl::{Asked as _, Bounds as _, Given as _, cut as _, lesser as _, rounded as _};
use holdfast::token::{Entry as _, Hash as _, Role as _, Salt as _};
use holdfast::{BUILD_DATE as _, VERSION as _};

#[test]
fn old_and_new_names_are_the_same_types() {
    use std::any::TypeId;
    assert_eq!(TypeId::of::<holdfast::storage::Sealed>(), TypeId::of::<holdfast::storage::EncryptedValue>());
    assert_eq!(TypeId::of::<holdfast::lease::claims::Claims>(), TypeId::of::<holdfast::lease::locks::LeaseLocks>());
}
