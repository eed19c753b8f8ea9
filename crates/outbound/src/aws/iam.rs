//! Calls to IAM, for the engine and the auth method `aws`.

use super::{Client, Endpoint, Error, Keys, Service};
use crate::{TransportError, xml};
use holdfast_base::runtime::UnixTime;

const API_VERSION: &str = "2010-05-08";

/// Maximum number of pages of a user's keys. IAM may end a page early, although a user has only two keys.
const KEY_PAGES_MAX: usize = 10;

/// A client together with its endpoint of IAM.
pub struct Iam {
    client: Client,
    endpoint: Endpoint,
}

/// An access key without its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessKeyInfo {
    pub id: String,
    pub created: Option<UnixTime>,
}

impl Iam {
    /// `region` is the region in the signatures. An empty `url` stands for the usual address.
    ///
    /// # Errors
    /// As [`Client::endpoint`].
    pub async fn new(client: Client, region: &str, url: &str) -> Result<Iam, Error> {
        let endpoint = client.endpoint(Service::Iam, region, Some(url)).await?;
        Ok(Iam { client, endpoint })
    }

    /// Sends a request and returns the XML of its answer.
    ///
    /// # Errors
    /// As [`Client::query`].
    pub async fn call(&self, action: &str, parameters: &[(&str, &str)]) -> Result<String, Error> {
        self.client.query(&self.endpoint, API_VERSION, action, parameters).await
    }

    /// Returns the keys of a user, who has at most two. Without a name, IAM takes the owner of the key that signs.
    ///
    /// # Errors
    /// As [`Client::query`].
    pub async fn list_access_keys(&self, user: Option<&str>) -> Result<Vec<AccessKeyInfo>, Error> {
        let (mut keys, mut marker) = (Vec::new(), None::<String>);
        for _ in 0..KEY_PAGES_MAX {
            let mut parameters = user_parameter(user);
            parameters.extend(marker.as_deref().map(|marker| ("Marker", marker)));
            let answer = self.call("ListAccessKeys", &parameters).await?;
            let texts = |name: &str| xml::texts(&answer, &["AccessKeyMetadata", "member", name]);
            let found = texts("AccessKeyId").zip(texts("CreateDate")).filter(|(ids, times)| ids.len() == times.len());
            let (ids, times) = found.ok_or_else(|| missing_element_error("list of keys"))?;
            let page = ids.into_iter().zip(times);
            keys.extend(page.map(|(id, time)| AccessKeyInfo { id, created: UnixTime::parse_rfc3339(&time) }));
            if xml::only_text(&answer, &["IsTruncated"]).as_deref() != Some("true") {
                return Ok(keys);
            }
            marker = Some(xml::only_text(&answer, &["Marker"]).ok_or_else(|| missing_element_error("Marker"))?);
        }
        Err(missing_element_error("last page"))
    }

    /// Creates a key. IAM never shows its secret again.
    ///
    /// # Errors
    /// As [`Client::query`].
    pub async fn create_access_key(&self, user: Option<&str>) -> Result<Keys, Error> {
        let answer = self.call("CreateAccessKey", &user_parameter(user)).await?;
        let text =
            |name: &str| xml::only_text(&answer, &["AccessKey", name]).ok_or_else(|| missing_element_error(name));
        let (id, secret) = (text("AccessKeyId")?, text("SecretAccessKey")?);
        Ok(Keys { id: id.as_str().into(), secret: secret.as_str().into(), session_token: None })
    }

    /// Deletes a key. Succeeds also if the key does not exist.
    ///
    /// # Errors
    /// As [`Client::query`].
    pub async fn delete_access_key(&self, user: Option<&str>, id: &str) -> Result<(), Error> {
        let mut parameters = user_parameter(user);
        parameters.push(("AccessKeyId", id));
        match self.call("DeleteAccessKey", &parameters).await {
            Err(Error::Refused(refusal)) if refusal.code == "NoSuchEntity" => Ok(()),
            answer => answer.map(drop),
        }
    }
}

fn user_parameter(user: Option<&str>) -> Vec<(&str, &str)> {
    user.map(|name| ("UserName", name)).into_iter().collect()
}

fn missing_element_error(name: &str) -> Error {
    Error::Unanswered(TransportError::unanswered(format!("the answer of IAM has no {name}")))
}
