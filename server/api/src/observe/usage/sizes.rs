//! Exact sizes by prefix, from the key index. The reader threads list the children, in slices like any large read.

use super::limit;
use crate::own::invalid;
use crate::reading::{Readers, Step};
use crate::{Api, Caller, Rpc};
use bytes::Bytes;
use rusd_proto::EtcdError;
use rusd_proto::rusdpb::{Size, SizesRequest, SizesResponse};
use rusd_storage::{Budget, Children, KeyRange, ReadAt, ReadView};

const CHILDREN_DEFAULT: usize = 1_000;
const CHILDREN_MAX: usize = 10_000;
/// A request for the largest children examines at most so many.
const EXAMINED_MAX: u64 = 100_000;
/// A page ends once the names that it holds have so many bytes.
const NAME_BYTES_MAX: usize = 1 << 20;
/// The cost of finding and measuring one child.
const CHILD_NS: u64 = 2_000;

impl Api {
    /// The size of a prefix, and a page of its children.
    pub async fn usage_sizes(
        &self,
        caller: &Caller,
        request: SizesRequest,
    ) -> Result<SizesResponse, EtcdError> {
        self.own_unary(Rpc::UsageSizes, caller, request.clone(), async {
            let (revision, mut page) = {
                let view = self.context.views.load();
                (view.revision(), Page::new(&view, &request)?)
            };
            let step = move |budget: &Budget| {
                let response = page.step(budget);
                Ok(Step::of(response, || page.name_bytes as u64))
            };
            let mut response = Readers::of(&self.context).in_turns(caller, step).await?;
            response.header = Some(self.context.header_at(revision.0));
            Ok(response)
        })
        .await
    }
}

/// The largest of the first children of a prefix, at once.
pub(super) fn largest(view: &ReadView, prefix: Bytes, count: usize) -> Vec<Size> {
    let children = view.children(prefix, b"").take(CHILDREN_MAX);
    let mut name_bytes = 0;
    let children = children.take_while(|child| {
        name_bytes += child.name.len();
        name_bytes <= 4 * NAME_BYTES_MAX
    });
    let mut sizes = Vec::from_iter(children.map(|it| it.size.into_message(it.name, it.is_key)));
    Size::keep_largest(&mut sizes, count);
    sizes
}

/// A page under construction.
struct Page {
    response: SizesResponse,
    rest: Children,
    limit: usize,
    largest: bool,
    /// The bytes of the names in `response`.
    name_bytes: usize,
}

impl Page {
    fn new(view: &ReadView, request: &SizesRequest) -> Result<Self, EtcdError> {
        let SizesRequest { prefix, from, .. } = request;
        if !from.is_empty() && !from.starts_with(prefix) {
            return Err(invalid(
                "rusd: from is outside the prefix: pass the next of the previous page".into(),
            ));
        }
        let total = view.size(&KeyRange::prefix(prefix.clone()));
        Ok(Self {
            response: SizesResponse {
                total: Some(total.into_message(prefix.clone(), false)),
                ..SizesResponse::default()
            },
            rest: view.children(prefix.clone(), from),
            limit: limit("limit", request.limit, CHILDREN_DEFAULT, CHILDREN_MAX)?,
            largest: request.largest,
            name_bytes: 0,
        })
    }

    /// Examines children until the budget is spent. Returns the response once it is complete.
    fn step(&mut self, budget: &Budget) -> Option<SizesResponse> {
        while !self.is_full()
            && let Some(child) = self.rest.next()
        {
            budget.spend(CHILD_NS + child.name.len() as u64);
            self.response.examined += 1;
            self.name_bytes += child.name.len();
            let child = child.size.into_message(child.name, child.is_key);
            self.response.children.push(child);
            if self.response.children.len() >= 2 * self.limit {
                self.keep_largest();
            }
            if budget.is_spent() {
                return None;
            }
        }
        self.keep_largest();
        self.response.next = Bytes::copy_from_slice(self.rest.rest().unwrap_or_default());
        Some(std::mem::take(&mut self.response))
    }

    fn is_full(&self) -> bool {
        let examined_max = match self.largest {
            true => EXAMINED_MAX,
            false => self.limit as u64,
        };
        self.response.examined >= examined_max || self.name_bytes >= NAME_BYTES_MAX
    }

    fn keep_largest(&mut self) {
        if self.largest {
            let children = &mut self.response.children;
            Size::keep_largest(children, self.limit);
            self.name_bytes = children.iter().map(|child| child.prefix.len()).sum();
        }
    }
}
