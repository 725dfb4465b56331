//! Builds the client of a provider from the variables of its zone.
//!
//! `DnsProvider::profile` lists the variables. `cargo run -p xtask -- providers` fails if the
//! library has a client that this file does not build.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use dns_update::{
    DnsUpdater, Error, TsigAlgorithm,
    providers::{
        azuredns::{AzureDnsConfig, AzureEnvironment},
        bluecatv2::BluecatV2Config,
        edgedns::EdgeDnsConfig,
        google_cloud_dns::GoogleCloudDnsConfig,
        infoblox::InfobloxConfig,
        joker::JokerAuth,
        lightsail::LightsailConfig,
        oraclecloud::OracleCloudConfig,
        ovh::OvhEndpoint,
        rfc2136::DnsAddress,
        route53::Route53Config,
        volcengine::VolcengineConfig,
        yandexcloud::YandexCloudConfig,
    },
};
use std::{collections::HashMap, net::SocketAddr};
use swarm_types::{DnsProvider, DnsZoneSpec, validate::is_api_host};

/// Unlike [`build_updater`], it needs no root certificates and no DNS.
pub(crate) fn check_syntax(spec: &DnsZoneSpec) -> Result<(), Error> {
    match spec.provider {
        DnsProvider::AutoDns => parse_autodns_context(spec).map(drop),
        DnsProvider::Bluecat => check_url(spec, "BLUECATV2_SERVER_URL"),
        DnsProvider::Cpanel => check_url(spec, "CPANEL_BASE_URL"),
        DnsProvider::Hurricane => parse_hurricane_tokens(spec).map(drop),
        DnsProvider::Joker => parse_joker_login(spec).map(drop),
        DnsProvider::OracleCloud => parse_private_key(spec, "OCI_PRIVATE_KEY").map(drop),
        DnsProvider::Ovh => parse_ovh_endpoint(spec).map(drop),
        DnsProvider::Plesk => check_url(spec, "PLESK_SERVER_BASE_URL"),
        DnsProvider::PowerDns => check_url(spec, "PDNS_API_URL"),
        DnsProvider::Rfc2136 => {
            parse_primary(spec).and_then(|_| build_rfc2136(spec, ([0; 4], 0).into())).map(drop)
        }
        DnsProvider::TransIp => parse_private_key(spec, "TRANSIP_PRIVATE_KEY").map(drop),
        _ => Ok(()),
    }
}

/// The last `None` of each call keeps the library's time limit for a request.
pub(crate) async fn build_updater(spec: &DnsZoneSpec) -> Result<DnsUpdater, Error> {
    let optional = |name: &str| spec.variable(name).map(str::to_owned);
    let value = |name: &str| optional(name).unwrap_or_default();
    let is_on =
        |name: &str| ["1", "t", "true"].contains(&value(name).to_ascii_lowercase().as_str());

    match spec.provider {
        DnsProvider::Alidns => DnsUpdater::new_alidns(
            value("ALICLOUD_ACCESS_KEY"),
            value("ALICLOUD_SECRET_KEY"),
            optional("ALICLOUD_REGION_ID"),
            optional("ALICLOUD_SECURITY_TOKEN"),
            optional("ALICLOUD_LINE"),
            None,
        ),
        DnsProvider::ArvanCloud => DnsUpdater::new_arvancloud(value("ARVANCLOUD_API_KEY"), None),
        DnsProvider::AutoDns => DnsUpdater::new_autodns(
            value("AUTODNS_API_USER"),
            value("AUTODNS_API_PASSWORD"),
            parse_autodns_context(spec)?,
            None,
        ),
        DnsProvider::AzureDns => DnsUpdater::new_azuredns(AzureDnsConfig {
            tenant_id: value("AZURE_TENANT_ID"),
            client_id: value("AZURE_CLIENT_ID"),
            client_secret: value("AZURE_CLIENT_SECRET"),
            subscription_id: value("AZURE_SUBSCRIPTION_ID"),
            resource_group: value("AZURE_RESOURCE_GROUP"),
            environment: AzureEnvironment::from_str_lossy(&value("AZURE_ENVIRONMENT")),
            request_timeout: None,
        }),
        DnsProvider::BaiduCloud => DnsUpdater::new_baiducloud(
            value("BAIDUCLOUD_ACCESS_KEY_ID"),
            value("BAIDUCLOUD_SECRET_ACCESS_KEY"),
            None,
        ),
        DnsProvider::Bluecat => DnsUpdater::new_bluecatv2(BluecatV2Config {
            server_url: value("BLUECATV2_SERVER_URL"),
            username: value("BLUECATV2_USERNAME"),
            password: value("BLUECATV2_PASSWORD"),
            config_name: value("BLUECATV2_CONFIG_NAME"),
            view_name: value("BLUECATV2_VIEW_NAME"),
            skip_deploy: is_on("BLUECATV2_SKIP_DEPLOY"),
            request_timeout: None,
        }),
        DnsProvider::Bunny => DnsUpdater::new_bunny(value("BUNNY_API_KEY"), None),
        DnsProvider::Cloudflare => DnsUpdater::new_cloudflare(value("CF_DNS_API_TOKEN"), None),
        DnsProvider::ClouDns => DnsUpdater::new_cloudns(
            spec.variables.0.get("CLOUDNS_AUTH_ID"),
            spec.variables.0.get("CLOUDNS_SUB_AUTH_ID"),
            value("CLOUDNS_AUTH_PASSWORD"),
            None,
        ),
        DnsProvider::Constellix => DnsUpdater::new_constellix(
            value("CONSTELLIX_API_KEY"),
            value("CONSTELLIX_SECRET_KEY"),
            None,
        ),
        DnsProvider::Cpanel => DnsUpdater::new_cpanel(
            value("CPANEL_BASE_URL"),
            value("CPANEL_USERNAME"),
            value("CPANEL_TOKEN"),
            None,
        ),
        DnsProvider::Ddnss => DnsUpdater::new_ddnss(value("DDNSS_KEY"), None),
        DnsProvider::Desec => DnsUpdater::new_desec(value("DESEC_TOKEN"), None),
        DnsProvider::DigitalOcean => DnsUpdater::new_digitalocean(value("DO_AUTH_TOKEN"), None),
        DnsProvider::Dnsimple => DnsUpdater::new_dnsimple(
            value("DNSIMPLE_OAUTH_TOKEN"),
            value("DNSIMPLE_ACCOUNT_ID"),
            None,
        ),
        DnsProvider::DnsMadeEasy => DnsUpdater::new_dnsmadeeasy(
            value("DNSMADEEASY_API_KEY"),
            value("DNSMADEEASY_API_SECRET"),
            None,
        ),
        DnsProvider::Domeneshop => DnsUpdater::new_domeneshop(
            value("DOMENESHOP_API_TOKEN"),
            value("DOMENESHOP_API_SECRET"),
            None,
        ),
        DnsProvider::DreamHost => DnsUpdater::new_dreamhost(value("DREAMHOST_API_KEY"), None),
        DnsProvider::DuckDns => DnsUpdater::new_duckdns(value("DUCKDNS_TOKEN"), None),
        DnsProvider::Dynu => DnsUpdater::new_dynu(value("DYNU_API_KEY"), None),
        DnsProvider::EasyDns => {
            DnsUpdater::new_easydns(value("EASYDNS_TOKEN"), value("EASYDNS_KEY"), None)
        }
        DnsProvider::EdgeDns => DnsUpdater::new_edgedns(EdgeDnsConfig {
            host: value("AKAMAI_HOST"),
            client_token: value("AKAMAI_CLIENT_TOKEN"),
            client_secret: value("AKAMAI_CLIENT_SECRET"),
            access_token: value("AKAMAI_ACCESS_TOKEN"),
            account_switch_key: optional("AKAMAI_ACCOUNT_SWITCH_KEY"),
            request_timeout: None,
        }),
        DnsProvider::Exoscale => {
            DnsUpdater::new_exoscale(value("EXOSCALE_API_KEY"), value("EXOSCALE_API_SECRET"), None)
        }
        DnsProvider::FreeMyIp => DnsUpdater::new_freemyip(value("FREEMYIP_TOKEN"), None),
        DnsProvider::Gandi => DnsUpdater::new_gandiv5(value("GANDIV5_PERSONAL_ACCESS_TOKEN"), None),
        DnsProvider::GoogleCloud => DnsUpdater::new_google_cloud_dns(GoogleCloudDnsConfig {
            service_account_json: value("GCE_SERVICE_ACCOUNT"),
            project_id: value("GCE_PROJECT"),
            managed_zone: optional("GCE_ZONE_ID"),
            private_zone: false,
            impersonate_service_account: optional("GCE_IMPERSONATE_SERVICE_ACCOUNT"),
            request_timeout: None,
        }),
        DnsProvider::Gcore => DnsUpdater::new_gcore(value("GCORE_PERMANENT_API_TOKEN"), None),
        DnsProvider::Glesys => {
            DnsUpdater::new_glesys(value("GLESYS_API_USER"), value("GLESYS_API_KEY"), None)
        }
        DnsProvider::GoDaddy => {
            DnsUpdater::new_godaddy(value("GODADDY_API_KEY"), value("GODADDY_API_SECRET"), None)
        }
        DnsProvider::Hetzner => DnsUpdater::new_hetzner(value("HETZNER_API_TOKEN"), None),
        DnsProvider::HostingDe => DnsUpdater::new_hostingde(value("HOSTINGDE_API_KEY"), None),
        DnsProvider::Hostinger => DnsUpdater::new_hostinger(value("HOSTINGER_API_TOKEN"), None),
        DnsProvider::HuaweiCloud => DnsUpdater::new_huaweicloud(
            value("HUAWEICLOUD_ACCESS_KEY_ID"),
            value("HUAWEICLOUD_SECRET_ACCESS_KEY"),
            value("HUAWEICLOUD_REGION"),
            None,
        ),
        DnsProvider::Hurricane => DnsUpdater::new_hurricane(parse_hurricane_tokens(spec)?, None),
        DnsProvider::IbmCloud => {
            DnsUpdater::new_ibmcloud(value("SOFTLAYER_USERNAME"), value("SOFTLAYER_API_KEY"), None)
        }
        DnsProvider::Infoblox => DnsUpdater::new_infoblox(InfobloxConfig {
            host: value("INFOBLOX_HOST"),
            port: optional("INFOBLOX_PORT"),
            username: value("INFOBLOX_USERNAME"),
            password: value("INFOBLOX_PASSWORD"),
            wapi_version: optional("INFOBLOX_WAPI_VERSION"),
            dns_view: optional("INFOBLOX_DNS_VIEW"),
            request_timeout: None,
        }),
        DnsProvider::Infomaniak => {
            DnsUpdater::new_infomaniak(value("INFOMANIAK_ACCESS_TOKEN"), None)
        }
        DnsProvider::Inwx => DnsUpdater::new_inwx(
            value("INWX_USERNAME"),
            value("INWX_PASSWORD"),
            is_on("INWX_SANDBOX"),
            None,
        ),
        DnsProvider::Ionos => DnsUpdater::new_ionos(value("IONOS_API_KEY"), None),
        DnsProvider::Ipv64 => DnsUpdater::new_ipv64(value("IPV64_API_KEY"), None),
        DnsProvider::Joker => DnsUpdater::new_joker(parse_joker_login(spec)?, None),
        DnsProvider::Lightsail => DnsUpdater::new_lightsail(LightsailConfig {
            access_key_id: value("AWS_ACCESS_KEY_ID"),
            secret_access_key: value("AWS_SECRET_ACCESS_KEY"),
            session_token: None,
            region: optional("LIGHTSAIL_REGION"),
            domain: None,
            request_timeout: None,
        }),
        DnsProvider::Linode => DnsUpdater::new_linode(value("LINODE_TOKEN"), None),
        DnsProvider::LuaDns => {
            DnsUpdater::new_luadns(value("LUADNS_API_USERNAME"), value("LUADNS_API_TOKEN"), None)
        }
        DnsProvider::MythicBeasts => DnsUpdater::new_mythicbeasts(
            value("MYTHICBEASTS_USERNAME"),
            value("MYTHICBEASTS_PASSWORD"),
            None,
        ),
        DnsProvider::Namecheap => DnsUpdater::new_namecheap(
            value("NAMECHEAP_API_USER"),
            value("NAMECHEAP_API_KEY"),
            value("NAMECHEAP_CLIENT_IP"),
            None::<&str>,
            None,
        ),
        DnsProvider::NameDotCom => {
            DnsUpdater::new_namedotcom(value("NAMECOM_USERNAME"), value("NAMECOM_API_TOKEN"), None)
        }
        DnsProvider::NameSilo => DnsUpdater::new_namesilo(value("NAMESILO_API_KEY"), None),
        DnsProvider::Netcup => DnsUpdater::new_netcup(
            value("NETCUP_CUSTOMER_NUMBER"),
            value("NETCUP_API_KEY"),
            value("NETCUP_API_PASSWORD"),
            None,
        ),
        DnsProvider::Netlify => DnsUpdater::new_netlify(value("NETLIFY_TOKEN"), None),
        DnsProvider::Nifcloud => DnsUpdater::new_nifcloud(
            value("NIFCLOUD_ACCESS_KEY_ID"),
            value("NIFCLOUD_SECRET_ACCESS_KEY"),
            None,
        ),
        DnsProvider::Ns1 => DnsUpdater::new_ns1(value("NS1_API_KEY"), None),
        DnsProvider::OracleCloud => DnsUpdater::new_oraclecloud(OracleCloudConfig {
            tenancy_ocid: value("OCI_TENANCY_OCID"),
            user_ocid: value("OCI_USER_OCID"),
            fingerprint: value("OCI_FINGERPRINT"),
            private_key_pem: parse_private_key(spec, "OCI_PRIVATE_KEY")?,
            private_key_password: None,
            region: value("OCI_REGION"),
            compartment_ocid: value("OCI_COMPARTMENT_OCID"),
            request_timeout: None,
        }),
        DnsProvider::Ovh => DnsUpdater::new_ovh(
            value("OVH_APPLICATION_KEY"),
            value("OVH_APPLICATION_SECRET"),
            value("OVH_CONSUMER_KEY"),
            parse_ovh_endpoint(spec)?,
            None,
        ),
        DnsProvider::PowerDns => DnsUpdater::new_pdns(
            value("PDNS_API_KEY"),
            optional("PDNS_API_URL"),
            optional("PDNS_SERVER_NAME"),
            None,
        ),
        DnsProvider::Plesk => {
            DnsUpdater::new_plesk(value("PLESK_SERVER_BASE_URL"), value("PLESK_API_KEY"), None)
        }
        DnsProvider::Porkbun => {
            DnsUpdater::new_porkbun(value("PORKBUN_API_KEY"), value("PORKBUN_SECRET_API_KEY"), None)
        }
        DnsProvider::Rfc2136 => build_rfc2136(spec, resolve_primary(spec).await?),
        DnsProvider::Route53 => DnsUpdater::new_route53(Route53Config {
            access_key_id: value("AWS_ACCESS_KEY_ID"),
            secret_access_key: value("AWS_SECRET_ACCESS_KEY"),
            hosted_zone_id: optional("AWS_HOSTED_ZONE_ID"),
            session_token: None,
            // Route 53 is global, and takes only signatures for the default region.
            region: None,
            private_zone_only: None,
            endpoint: None,
        }),
        DnsProvider::SafeDns => DnsUpdater::new_safedns(value("SAFEDNS_AUTH_TOKEN"), None),
        DnsProvider::Scaleway => DnsUpdater::new_scaleway(value("SCW_SECRET_KEY"), None),
        DnsProvider::Selectel => DnsUpdater::new_selectel(
            value("SELECTELV2_USERNAME"),
            value("SELECTELV2_PASSWORD"),
            value("SELECTELV2_ACCOUNT_ID"),
            value("SELECTELV2_PROJECT_ID"),
            None,
        ),
        DnsProvider::Simply => {
            DnsUpdater::new_simplycom(value("SIMPLY_ACCOUNT_NAME"), value("SIMPLY_API_KEY"), None)
        }
        DnsProvider::Spaceship => DnsUpdater::new_spaceship(
            value("SPACESHIP_API_KEY"),
            value("SPACESHIP_API_SECRET"),
            None,
        ),
        DnsProvider::TencentCloud => DnsUpdater::new_tencentcloud(
            value("TENCENTCLOUD_SECRET_ID"),
            value("TENCENTCLOUD_SECRET_KEY"),
            optional("TENCENTCLOUD_REGION"),
            optional("TENCENTCLOUD_SESSION_TOKEN"),
            None,
        ),
        DnsProvider::TransIp => DnsUpdater::new_transip(
            value("TRANSIP_ACCOUNT_NAME"),
            parse_private_key(spec, "TRANSIP_PRIVATE_KEY")?,
            // The token is valid from any address, because any manager can be the leader.
            true,
            None,
        ),
        DnsProvider::UltraDns => DnsUpdater::new_ultradns(
            value("ULTRADNS_USERNAME"),
            value("ULTRADNS_PASSWORD"),
            optional("ULTRADNS_ENDPOINT"),
            None,
        ),
        DnsProvider::Vercel => {
            DnsUpdater::new_vercel(value("VERCEL_API_TOKEN"), optional("VERCEL_TEAM_ID"), None)
        }
        DnsProvider::Volcengine => DnsUpdater::new_volcengine(VolcengineConfig {
            access_key: value("VOLC_ACCESSKEY"),
            secret_key: value("VOLC_SECRETKEY"),
            region: optional("VOLC_REGION"),
            host: optional("VOLC_HOST"),
            scheme: optional("VOLC_SCHEME"),
            request_timeout: None,
        }),
        DnsProvider::Vultr => DnsUpdater::new_vultr(value("VULTR_API_KEY"), None),
        DnsProvider::Websupport => DnsUpdater::new_websupport(
            value("WEBSUPPORT_API_KEY"),
            value("WEBSUPPORT_SECRET"),
            None,
        ),
        DnsProvider::YandexCloud => DnsUpdater::new_yandexcloud(YandexCloudConfig {
            // The program `base64` wraps its lines.
            iam_token_b64: value("YANDEX_CLOUD_IAM_TOKEN").replace(char::is_whitespace, ""),
            folder_id: value("YANDEX_CLOUD_FOLDER_ID"),
            request_timeout: None,
        }),
        DnsProvider::ZoneEe => {
            DnsUpdater::new_zoneeu(value("ZONEEE_API_USER"), value("ZONEEE_API_KEY"), None)
        }
    }
}

fn check_url(spec: &DnsZoneSpec, name: &str) -> Result<(), Error> {
    match spec.variable(name).unwrap_or_default().split_once("://") {
        Some(("http" | "https", _)) => Ok(()),
        _ => Err(Error::Parse(format!("{name} must start with https:// or http://"))),
    }
}

fn parse_autodns_context(spec: &DnsZoneSpec) -> Result<Option<u32>, Error> {
    let context = spec.variable("AUTODNS_CONTEXT").map(str::parse).transpose();
    context.map_err(|_| Error::Parse("AUTODNS_CONTEXT must be a number".into()))
}

/// Returns the token of each name.
pub(crate) fn parse_hurricane_tokens(spec: &DnsZoneSpec) -> Result<HashMap<String, String>, Error> {
    let mut tokens = HashMap::new();
    for pair in spec.variable("HURRICANE_TOKENS").unwrap_or_default().split_terminator(',') {
        match pair.trim().split_once(':') {
            Some((name, token)) if !token.is_empty() => {
                tokens.insert(name.trim().to_owned(), token.trim().to_owned());
            }
            _ => return Err(Error::Parse("HURRICANE_TOKENS must be NAME:TOKEN,NAME:TOKEN".into())),
        }
    }
    Ok(tokens)
}

fn parse_joker_login(spec: &DnsZoneSpec) -> Result<JokerAuth, Error> {
    let value = |name: &str| spec.variables.0.get(name).cloned();
    match (value("JOKER_API_KEY"), value("JOKER_USERNAME"), value("JOKER_PASSWORD")) {
        (Some(key), _, _) => Ok(JokerAuth::ApiKey(key)),
        (None, Some(username), Some(password)) => {
            Ok(JokerAuth::UsernamePassword { username, password })
        }
        _ => Err(Error::Parse("JOKER_PASSWORD needs JOKER_USERNAME".into())),
    }
}

/// A file has the PEM itself, and a variable of Traefik has it in base64.
fn parse_private_key(spec: &DnsZoneSpec, name: &str) -> Result<String, Error> {
    let text = spec.variable(name).unwrap_or_default();
    let pem = match STANDARD.decode(text.replace(char::is_whitespace, "")) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(_) => text.to_owned(),
    };

    match dns_update::jwt::parse_rsa_pkcs8_pem(&pem) {
        Ok(_) => Ok(pem),
        Err(_) => {
            Err(Error::Parse(format!("{name} must be an RSA key in PEM, without a password")))
        }
    }
}

fn parse_ovh_endpoint(spec: &DnsZoneSpec) -> Result<OvhEndpoint, Error> {
    spec.variable("OVH_ENDPOINT")
        .unwrap_or_default()
        .parse()
        .map_err(|_| Error::Parse("OVH_ENDPOINT must be a name such as ovh-eu".into()))
}

fn build_rfc2136(spec: &DnsZoneSpec, primary: SocketAddr) -> Result<DnsUpdater, Error> {
    let name = spec.variable("RFC2136_TSIG_ALGORITHM").unwrap_or("hmac-sha256");
    let algorithm = match name.to_ascii_lowercase().trim_end_matches('.') {
        "hmac-sha256" => TsigAlgorithm::HmacSha256,
        "hmac-sha384" => TsigAlgorithm::HmacSha384,
        "hmac-sha512" => TsigAlgorithm::HmacSha512,
        _ => {
            return Err(Error::Parse(
                "RFC2136_TSIG_ALGORITHM must be hmac-sha256, hmac-sha384 or hmac-sha512".into(),
            ));
        }
    };

    let secret = STANDARD.decode(spec.variable("RFC2136_TSIG_SECRET").unwrap_or_default());
    let secret =
        secret.map_err(|_| Error::Parse("RFC2136_TSIG_SECRET must be in base64".into()))?;

    DnsUpdater::new_rfc2136_tsig(
        DnsAddress::Tcp(primary),
        spec.variable("RFC2136_TSIG_KEY").unwrap_or_default(),
        secret,
        algorithm,
    )
    .map_err(|_| Error::Parse("RFC2136_TSIG_KEY must be the name of the key".into()))
}

/// Returns the server that takes the updates of RFC 2136.
pub async fn resolve_primary(spec: &DnsZoneSpec) -> Result<SocketAddr, Error> {
    let (host, port) = parse_primary(spec)?;
    let address =
        tokio::net::lookup_host((host, port)).await.ok().and_then(|mut addresses| addresses.next());
    address.ok_or_else(|| Error::Client(format!("the name server {host} does not resolve")))
}

fn parse_primary(spec: &DnsZoneSpec) -> Result<(&str, u16), Error> {
    let text = spec.variable("RFC2136_NAMESERVER").unwrap_or_default();
    // The last colon of an IPv6 address without brackets starts no port.
    let (host, port) = text
        .rsplit_once(':')
        .filter(|(host, _)| host.ends_with(']') || !host.contains(':'))
        .unwrap_or((text, "53"));
    let host = host.trim_matches(['[', ']', '.']);

    match port.parse::<u16>() {
        Ok(port) if is_api_host(host) => Ok((host, port)),
        _ => Err(Error::Parse("RFC2136_NAMESERVER must be HOST or HOST:PORT".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// A misspelled name would silently read as empty.
    #[test]
    fn the_clients_read_exactly_the_variables_of_the_table() {
        let (code, _) = include_str!("clients.rs").split_once("#[cfg(test)]").unwrap();
        let is_variable = |text: &&str| {
            text.contains('_') && text.chars().all(|c| matches!(c, 'A'..='Z' | '0'..='9' | '_'))
        };
        let mut unknown = BTreeSet::from_iter(code.split('"').filter(is_variable));

        for provider in DnsProvider::ALL {
            for variable in provider.profile().variables {
                let is_read = variable.list_names().any(|name| code.contains(&format!("{name:?}")));
                assert!(is_read, "{provider} ignores {}", variable.names);
            }
            unknown.retain(|name| provider.variable_names().all(|known| known != *name));
        }

        assert_eq!(unknown, BTreeSet::new());
    }
}
