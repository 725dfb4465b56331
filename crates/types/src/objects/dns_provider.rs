//! The table of the DNS providers: their names, their variables and their limits.
//!
//! Names and variables are those of lego, the ACME client of Traefik, so an import can copy them. A
//! new provider needs a row here, and a client in `manager/acme/dns-providers`.

use crate::{Release, text_enum::text_enum};
use std::time::Duration;

text_enum! {
    /// The words are Traefik's.
    #[derive(Default)]
    DnsProvider as "DNS provider" {
        Alidns = "alidns",
        ArvanCloud = "arvancloud",
        AutoDns = "autodns",
        AzureDns = "azuredns",
        BaiduCloud = "baiducloud",
        Bluecat = "bluecatv2",
        Bunny = "bunny",
        Cloudflare = "cloudflare",
        ClouDns = "cloudns",
        Constellix = "constellix",
        Cpanel = "cpanel",
        Ddnss = "ddnss",
        Desec = "desec",
        DigitalOcean = "digitalocean",
        Dnsimple = "dnsimple",
        DnsMadeEasy = "dnsmadeeasy",
        Domeneshop = "domeneshop",
        DreamHost = "dreamhost",
        DuckDns = "duckdns",
        Dynu = "dynu",
        EasyDns = "easydns",
        EdgeDns = "edgedns",
        Exoscale = "exoscale",
        FreeMyIp = "freemyip",
        Gandi = "gandiv5",
        GoogleCloud = "gcloud",
        Gcore = "gcore",
        Glesys = "glesys",
        GoDaddy = "godaddy",
        Hetzner = "hetzner",
        HostingDe = "hostingde",
        Hostinger = "hostinger",
        HuaweiCloud = "huaweicloud",
        Hurricane = "hurricane",
        IbmCloud = "ibmcloud",
        Infoblox = "infoblox",
        Infomaniak = "infomaniak",
        Inwx = "inwx",
        Ionos = "ionos",
        Ipv64 = "ipv64",
        Joker = "joker",
        Lightsail = "lightsail",
        Linode = "linode",
        LuaDns = "luadns",
        MythicBeasts = "mythicbeasts",
        Namecheap = "namecheap",
        NameDotCom = "namedotcom",
        NameSilo = "namesilo",
        Netcup = "netcup",
        Netlify = "netlify",
        Nifcloud = "nifcloud",
        Ns1 = "ns1",
        OracleCloud = "oraclecloud",
        Ovh = "ovh",
        PowerDns = "pdns",
        Plesk = "plesk",
        Porkbun = "porkbun",
        #[default] Rfc2136 = "rfc2136",
        Route53 = "route53",
        SafeDns = "safedns",
        Scaleway = "scaleway",
        Selectel = "selectelv2",
        Simply = "simply",
        Spaceship = "spaceship",
        TencentCloud = "tencentcloud",
        TransIp = "transip",
        UltraDns = "ultradns",
        Vercel = "vercel",
        Volcengine = "volcengine",
        Vultr = "vultr",
        Websupport = "websupport",
        YandexCloud = "yandexcloud",
        ZoneEe = "zoneee",
    }
}

/// One row of the table.
#[derive(Debug, Clone)]
pub struct DnsProviderProfile {
    /// An older manager cannot decode a zone with this provider.
    pub since: Release,
    /// Another name that Traefik accepts.
    pub alias: Option<&'static str>,
    pub variables: Vec<DnsVariable>,
    /// Traefik's settings that the client lacks, as `NAME` or `NAME=VALUE`. Ignoring one would fail
    /// each order.
    pub unsupported: Vec<&'static str>,
    /// Of a challenge's record. Many providers reject a shorter time.
    pub ttl_seconds: u32,
    /// How long the name servers of the provider may take to serve a new record.
    pub propagation_timeout: Duration,
    /// A service for dynamic DNS keeps one TXT value, so a second challenge replaces the first.
    pub has_single_value: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct DnsVariable {
    /// ` or ` separates the names. The first one with a value counts.
    pub names: &'static str,
    pub form: DnsValueForm,
    pub is_required: bool,
    /// A variable that names a file with the value, as `NAME_FILE` does.
    pub path_name: Option<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsValueForm {
    /// A credential without spaces.
    Token,
    /// A credential of one line, such as a password.
    Text,
    /// A long credential, such as a private key.
    Document,
    /// One line that is no credential, so an error may show it.
    Setting,
}

impl DnsProvider {
    /// Also accepts the provider's alias.
    #[must_use]
    pub fn from_traefik(name: &str) -> Option<Self> {
        let has_alias = |provider: &Self| provider.profile().alias == Some(name);
        name.parse().ok().or_else(|| Self::ALL.iter().copied().find(has_alias))
    }

    /// Returns every name that the variables of a zone may have.
    pub fn variable_names(self) -> impl Iterator<Item = &'static str> {
        self.profile().variables.into_iter().flat_map(DnsVariable::list_names)
    }

    /// Traefik lacks `DNSIMPLE_ACCOUNT_ID`, `NAMECHEAP_CLIENT_IP` and `PLESK_API_KEY`, which the
    /// clients of `dns-update` need.
    #[must_use]
    pub fn profile(self) -> DnsProviderProfile {
        use DnsValueForm::{Document, Setting, Text, Token};

        let row = DnsProviderProfile {
            since: Release::V0_3,
            alias: None,
            variables: Vec::new(),
            unsupported: Vec::new(),
            ttl_seconds: 300,
            propagation_timeout: Duration::from_secs(300),
            has_single_value: false,
        };
        match self {
            Self::Alidns => row
                .required("ALICLOUD_ACCESS_KEY", Token)
                .required("ALICLOUD_SECRET_KEY", Token)
                .optional("ALICLOUD_SECURITY_TOKEN", Document)
                .optional("ALICLOUD_REGION_ID", Setting)
                .optional("ALICLOUD_LINE", Setting)
                .ttl(600),
            Self::ArvanCloud => row.required("ARVANCLOUD_API_KEY", Text).ttl(600),
            Self::AutoDns => row
                .required("AUTODNS_API_USER", Text)
                .required("AUTODNS_API_PASSWORD", Text)
                .optional("AUTODNS_CONTEXT", Setting)
                .unsupported("AUTODNS_ENDPOINT")
                .ttl(600),
            Self::AzureDns => row
                .required("AZURE_TENANT_ID", Token)
                .required("AZURE_CLIENT_ID", Token)
                .required("AZURE_CLIENT_SECRET", Token)
                .required("AZURE_SUBSCRIPTION_ID", Token)
                .required("AZURE_RESOURCE_GROUP", Setting)
                .optional("AZURE_ENVIRONMENT", Setting)
                .unsupported("AZURE_PRIVATE_ZONE=true"),
            Self::BaiduCloud => row
                .required("BAIDUCLOUD_ACCESS_KEY_ID", Token)
                .required("BAIDUCLOUD_SECRET_ACCESS_KEY", Token),
            Self::Bluecat => row
                .required("BLUECATV2_SERVER_URL", Token)
                .required("BLUECATV2_USERNAME", Text)
                .required("BLUECATV2_PASSWORD", Text)
                .required("BLUECATV2_CONFIG_NAME", Setting)
                .required("BLUECATV2_VIEW_NAME", Setting)
                .optional("BLUECATV2_SKIP_DEPLOY", Setting),
            Self::Bunny => row.required("BUNNY_API_KEY", Token),
            Self::Cloudflare => row
                .since(Release::V0_2)
                .required("CF_DNS_API_TOKEN or CLOUDFLARE_DNS_API_TOKEN", Token)
                .ttl(60),
            Self::ClouDns => row
                .required("CLOUDNS_AUTH_ID or CLOUDNS_SUB_AUTH_ID", Token)
                .required("CLOUDNS_AUTH_PASSWORD", Text),
            Self::Constellix => {
                row.required("CONSTELLIX_API_KEY", Token).required("CONSTELLIX_SECRET_KEY", Token)
            }
            Self::Cpanel => row
                .required("CPANEL_BASE_URL", Token)
                .required("CPANEL_USERNAME", Text)
                .required("CPANEL_TOKEN", Token)
                .unsupported("CPANEL_MODE=whm"),
            Self::Ddnss => row.required("DDNSS_KEY", Token).single_value(),
            Self::Desec => row.since(Release::V0_2).required("DESEC_TOKEN", Token).ttl(60),
            Self::DigitalOcean => row.since(Release::V0_2).required("DO_AUTH_TOKEN", Token).ttl(60),
            Self::Dnsimple => {
                row.required("DNSIMPLE_OAUTH_TOKEN", Token).required("DNSIMPLE_ACCOUNT_ID", Setting)
            }
            Self::DnsMadeEasy => row
                .required("DNSMADEEASY_API_KEY", Token)
                .required("DNSMADEEASY_API_SECRET", Token)
                .unsupported("DNSMADEEASY_SANDBOX=true"),
            Self::Domeneshop => row
                .alias("domainnameshop")
                .required("DOMENESHOP_API_TOKEN", Token)
                .required("DOMENESHOP_API_SECRET", Token),
            Self::DreamHost => row.required("DREAMHOST_API_KEY", Token).wait_minutes(60),
            Self::DuckDns => row.required("DUCKDNS_TOKEN", Token).single_value(),
            Self::Dynu => row.required("DYNU_API_KEY", Token),
            Self::EasyDns => row.required("EASYDNS_TOKEN", Token).required("EASYDNS_KEY", Token),
            Self::EdgeDns => row
                .alias("fastdns")
                .required("AKAMAI_HOST", Token)
                .required("AKAMAI_CLIENT_TOKEN", Token)
                .required("AKAMAI_CLIENT_SECRET", Token)
                .required("AKAMAI_ACCESS_TOKEN", Token)
                .optional("AKAMAI_ACCOUNT_SWITCH_KEY", Token),
            Self::Exoscale => {
                row.required("EXOSCALE_API_KEY", Token).required("EXOSCALE_API_SECRET", Token)
            }
            Self::FreeMyIp => row.required("FREEMYIP_TOKEN", Token).single_value(),
            Self::Gandi => row
                .since(Release::V0_2)
                .required("GANDIV5_PERSONAL_ACCESS_TOKEN", Token)
                .ttl(600)
                .wait_minutes(20),
            Self::GoogleCloud => row
                .required("GCE_PROJECT", Setting)
                .required("GCE_SERVICE_ACCOUNT", Document)
                .or_path("GOOGLE_APPLICATION_CREDENTIALS")
                .optional("GCE_ZONE_ID", Setting)
                .optional("GCE_IMPERSONATE_SERVICE_ACCOUNT", Setting)
                .unsupported("GCE_ALLOW_PRIVATE_ZONE=true"),
            Self::Gcore => row.required("GCORE_PERMANENT_API_TOKEN", Token).wait_minutes(6),
            Self::Glesys => row
                .required("GLESYS_API_USER", Text)
                .required("GLESYS_API_KEY", Token)
                .wait_minutes(20),
            Self::GoDaddy => row
                .since(Release::V0_2)
                .required("GODADDY_API_KEY", Token)
                .required("GODADDY_API_SECRET", Token)
                .ttl(600),
            Self::Hetzner => row.since(Release::V0_2).required("HETZNER_API_TOKEN", Token).ttl(60),
            Self::HostingDe => row.required("HOSTINGDE_API_KEY", Token),
            Self::Hostinger => row.required("HOSTINGER_API_TOKEN", Token),
            Self::HuaweiCloud => row
                .required("HUAWEICLOUD_ACCESS_KEY_ID", Token)
                .required("HUAWEICLOUD_SECRET_ACCESS_KEY", Token)
                .required("HUAWEICLOUD_REGION", Setting),
            Self::Hurricane => row.required("HURRICANE_TOKENS", Document).single_value(),
            Self::IbmCloud => {
                row.required("SOFTLAYER_USERNAME", Text).required("SOFTLAYER_API_KEY", Token)
            }
            Self::Infoblox => row
                .required("INFOBLOX_HOST", Token)
                .required("INFOBLOX_USERNAME", Text)
                .required("INFOBLOX_PASSWORD", Text)
                .optional("INFOBLOX_PORT", Setting)
                .optional("INFOBLOX_DNS_VIEW", Setting)
                .optional("INFOBLOX_WAPI_VERSION", Setting)
                .unsupported("INFOBLOX_SSL_VERIFY=false"),
            Self::Infomaniak => row.required("INFOMANIAK_ACCESS_TOKEN", Token),
            Self::Inwx => row
                .required("INWX_USERNAME", Text)
                .required("INWX_PASSWORD", Text)
                .optional("INWX_SANDBOX", Setting)
                .unsupported("INWX_SHARED_SECRET")
                .wait_minutes(6),
            Self::Ionos => row.required("IONOS_API_KEY", Token).wait_minutes(15),
            Self::Ipv64 => row.required("IPV64_API_KEY", Token),
            Self::Joker => row
                .required("JOKER_API_KEY or JOKER_PASSWORD", Text)
                .optional("JOKER_USERNAME", Text)
                .unsupported("JOKER_API_MODE=SVC"),
            Self::Lightsail => row
                .required("AWS_ACCESS_KEY_ID", Token)
                .required("AWS_SECRET_ACCESS_KEY", Token)
                .optional("LIGHTSAIL_REGION", Setting),
            Self::Linode => row.alias("linodev4").required("LINODE_TOKEN", Token),
            Self::LuaDns => {
                row.required("LUADNS_API_USERNAME", Text).required("LUADNS_API_TOKEN", Token)
            }
            Self::MythicBeasts => {
                row.required("MYTHICBEASTS_USERNAME", Text).required("MYTHICBEASTS_PASSWORD", Text)
            }
            Self::Namecheap => row
                .required("NAMECHEAP_API_USER", Text)
                .required("NAMECHEAP_API_KEY", Token)
                .required("NAMECHEAP_CLIENT_IP", Setting)
                .unsupported("NAMECHEAP_SANDBOX=true")
                .wait_minutes(60),
            Self::NameDotCom => row
                .required("NAMECOM_USERNAME", Text)
                .required("NAMECOM_API_TOKEN", Token)
                .wait_minutes(15),
            Self::NameSilo => row.required("NAMESILO_API_KEY", Token).ttl(3600).wait_minutes(20),
            Self::Netcup => row
                .required("NETCUP_CUSTOMER_NUMBER", Token)
                .required("NETCUP_API_KEY", Token)
                .required("NETCUP_API_PASSWORD", Text)
                .wait_minutes(15),
            Self::Netlify => row.required("NETLIFY_TOKEN", Token),
            Self::Nifcloud => row
                .required("NIFCLOUD_ACCESS_KEY_ID", Token)
                .required("NIFCLOUD_SECRET_ACCESS_KEY", Token),
            Self::Ns1 => row.required("NS1_API_KEY", Token),
            Self::OracleCloud => row
                .required("OCI_TENANCY_OCID", Token)
                .required("OCI_USER_OCID", Token)
                .required("OCI_COMPARTMENT_OCID", Token)
                .required("OCI_REGION", Setting)
                .required("OCI_FINGERPRINT or OCI_PUBKEY_FINGERPRINT", Token)
                .required("OCI_PRIVATE_KEY or OCI_PRIVKEY", Document)
                .or_path("OCI_PRIVATE_KEY_PATH")
                .unsupported("OCI_PRIVATE_KEY_PASSWORD")
                .unsupported("OCI_PRIVKEY_PASS"),
            Self::Ovh => row
                .since(Release::V0_2)
                .required("OVH_APPLICATION_KEY", Token)
                .required("OVH_APPLICATION_SECRET", Token)
                .required("OVH_CONSUMER_KEY", Token)
                .required("OVH_ENDPOINT", Setting)
                .ttl(60),
            Self::PowerDns => row
                .required("PDNS_API_URL", Token)
                .required("PDNS_API_KEY", Text)
                .optional("PDNS_SERVER_NAME", Setting),
            Self::Plesk => {
                row.required("PLESK_SERVER_BASE_URL", Token).required("PLESK_API_KEY", Token)
            }
            Self::Porkbun => row
                .since(Release::V0_2)
                .required("PORKBUN_API_KEY", Token)
                .required("PORKBUN_SECRET_API_KEY", Token)
                .ttl(600)
                .wait_minutes(10),
            Self::Rfc2136 => row
                .since(Release::V0_2)
                .alias("dnsupdate")
                .required("RFC2136_NAMESERVER or DNSUPDATE_NAMESERVER", Setting)
                .required("RFC2136_TSIG_KEY or DNSUPDATE_TSIG_KEY", Setting)
                .required("RFC2136_TSIG_SECRET or DNSUPDATE_TSIG_SECRET", Token)
                .optional("RFC2136_TSIG_ALGORITHM or DNSUPDATE_TSIG_ALGORITHM", Setting)
                .ttl(60),
            Self::Route53 => row
                .since(Release::V0_2)
                .required("AWS_ACCESS_KEY_ID", Token)
                .required("AWS_SECRET_ACCESS_KEY", Token)
                .optional("AWS_HOSTED_ZONE_ID", Token)
                .ttl(60),
            Self::SafeDns => row.required("SAFEDNS_AUTH_TOKEN", Token),
            Self::Scaleway => row.required("SCW_SECRET_KEY or SCALEWAY_API_TOKEN", Token),
            Self::Selectel => row
                .required("SELECTELV2_USERNAME", Text)
                .required("SELECTELV2_PASSWORD", Text)
                .required("SELECTELV2_ACCOUNT_ID", Token)
                .required("SELECTELV2_PROJECT_ID", Token),
            Self::Simply => {
                row.required("SIMPLY_ACCOUNT_NAME", Text).required("SIMPLY_API_KEY", Token)
            }
            Self::Spaceship => {
                row.required("SPACESHIP_API_KEY", Token).required("SPACESHIP_API_SECRET", Token)
            }
            Self::TencentCloud => row
                .required("TENCENTCLOUD_SECRET_ID", Token)
                .required("TENCENTCLOUD_SECRET_KEY", Token)
                .optional("TENCENTCLOUD_SESSION_TOKEN", Document)
                .optional("TENCENTCLOUD_REGION", Setting)
                .ttl(600),
            Self::TransIp => row
                .required("TRANSIP_ACCOUNT_NAME", Text)
                .required("TRANSIP_PRIVATE_KEY", Document)
                .or_path("TRANSIP_PRIVATE_KEY_PATH")
                .wait_minutes(10),
            Self::UltraDns => row
                .required("ULTRADNS_USERNAME", Text)
                .required("ULTRADNS_PASSWORD", Text)
                .optional("ULTRADNS_ENDPOINT", Token),
            Self::Vercel => {
                row.required("VERCEL_API_TOKEN", Token).optional("VERCEL_TEAM_ID", Token)
            }
            Self::Volcengine => row
                .required("VOLC_ACCESSKEY", Token)
                .required("VOLC_SECRETKEY", Token)
                .optional("VOLC_REGION", Setting)
                .optional("VOLC_HOST", Setting)
                .optional("VOLC_SCHEME", Setting)
                .ttl(600),
            Self::Vultr => row.required("VULTR_API_KEY", Token),
            Self::Websupport => row
                .required("WEBSUPPORT_API_KEY", Token)
                .required("WEBSUPPORT_SECRET", Token)
                .ttl(600),
            Self::YandexCloud => row
                .required("YANDEX_CLOUD_IAM_TOKEN", Document)
                .required("YANDEX_CLOUD_FOLDER_ID", Token),
            Self::ZoneEe => row.required("ZONEEE_API_USER", Text).required("ZONEEE_API_KEY", Token),
        }
    }
}

impl DnsProviderProfile {
    fn required(self, names: &'static str, form: DnsValueForm) -> Self {
        self.variable(DnsVariable { names, form, is_required: true, path_name: None })
    }

    fn optional(self, names: &'static str, form: DnsValueForm) -> Self {
        self.variable(DnsVariable { names, form, is_required: false, path_name: None })
    }

    fn variable(mut self, variable: DnsVariable) -> Self {
        self.variables.push(variable);
        self
    }

    fn or_path(mut self, name: &'static str) -> Self {
        self.variables.last_mut().expect("a path follows its variable").path_name = Some(name);
        self
    }

    fn unsupported(mut self, setting: &'static str) -> Self {
        self.unsupported.push(setting);
        self
    }

    fn since(self, since: Release) -> Self {
        Self { since, ..self }
    }

    fn alias(self, alias: &'static str) -> Self {
        Self { alias: Some(alias), ..self }
    }

    fn ttl(self, ttl_seconds: u32) -> Self {
        Self { ttl_seconds, ..self }
    }

    fn wait_minutes(self, minutes: u64) -> Self {
        Self { propagation_timeout: Duration::from_secs(minutes * 60), ..self }
    }

    fn single_value(self) -> Self {
        Self { has_single_value: true, ..self }
    }
}

impl DnsVariable {
    pub fn list_names(self) -> impl Iterator<Item = &'static str> {
        self.names.split(" or ")
    }
}

impl DnsValueForm {
    pub(super) fn accepts(self, value: &str) -> bool {
        let (bytes_max, is_valid): (usize, fn(char) -> bool) = match self {
            Self::Token => (1024, |c| c.is_ascii_graphic()),
            Self::Text | Self::Setting => (1024, |c| !c.is_control()),
            // An RSA key of 4096 bits takes about 5.5 kB, inside of JSON inside of base64.
            Self::Document => (8192, |c| c.is_ascii_whitespace() || !c.is_control()),
        };
        (1..=bytes_max).contains(&value.len()) && value.chars().all(is_valid)
    }

    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Token => "1 to 1024 ASCII characters, without spaces",
            Self::Text | Self::Setting => "one line of 1 to 1024 bytes",
            Self::Document => "1 to 8192 bytes of text",
        }
    }
}
