//! The file of another member's engine is fetched, page by page, and becomes an engine beside the live one.

use super::Wanted;
use super::fetch::{FetchError, Reporter, Source, blocking, present};
use rusd_messages::snapshot::Outcome;
use rusd_state::snapshot::{FilePage, StagingError};
use rusd_storage::engine::{EngineDir, EngineError, Import, Rewrite};
use std::sync::Arc;

/// The pages of one file, on their way from a source to the disk. Dropping it removes what has arrived.
pub(super) struct FilePages {
    source: Source,
    import: Option<Import>,
    total_bytes: u64,
    /// The page that is fetched and not yet written.
    page: Option<FilePage>,
    /// The request for the page after it.
    wanted: Wanted,
    reporter: Reporter,
}

impl FilePages {
    /// Prepares for the file that begins with `first`. Fails if the disk has no room for it.
    pub(super) async fn new(
        source: Source,
        first: &FilePage,
        format: &'static str,
        engines: Arc<EngineDir>,
    ) -> Result<Self, FetchError> {
        let (index, total_bytes) = (first.index, first.total_bytes);
        let reporter = Reporter::begin(&source, index, total_bytes, "file");
        let import = blocking(move || engines.begin_import(format, total_bytes)).await?;
        Ok(Self {
            source,
            import: Some(import),
            total_bytes,
            page: None,
            wanted: Wanted {
                index,
                file_format: format.to_owned(),
                ..Wanted::default()
            },
            reporter,
        })
    }

    /// Keeps a fetched page for the next step.
    pub(super) fn fetched(&mut self, response: Result<FilePage, FetchError>) -> Outcome {
        let page = match response {
            Ok(page) => page,
            Err(error) => return Outcome::FetchFailed(error.into()),
        };
        let Wanted {
            index, file_offset, ..
        } = self.wanted;
        let is_wanted =
            (page.index, page.offset, page.total_bytes) == (index, file_offset, self.total_bytes);
        if !is_wanted || !(1..=self.total_bytes - file_offset).contains(&(page.data.len() as u64)) {
            return Outcome::Failed(FetchError::from(StagingError::Pages).into());
        }
        let is_last = page.next().is_none();
        self.wanted.file_offset += page.data.len() as u64;
        self.reporter.received(index, self.wanted.file_offset);
        self.page = Some(page);
        Outcome::Fetched { is_last }
    }

    pub(super) async fn stage_and_fetch(&mut self) -> Result<Outcome, FetchError> {
        let (mut import, page) = present(self.import.take().zip(self.page.take()))?;
        let write = blocking(move || import.write(&page.data).map(|()| import));
        let (written, response) = tokio::join!(write, self.source.ask(&self.wanted));
        self.import = Some(written?);
        Ok(self.fetched(response))
    }

    pub(super) async fn refetch(&mut self) -> Outcome {
        let response = self.source.ask_again(&self.wanted).await;
        self.fetched(response)
    }

    /// Writes the last page, and verifies the pages of the file. Returns its engine, and that last page.
    pub(super) async fn finish(self) -> Result<(Rewrite, FilePage), FetchError> {
        let (mut import, last) = present(self.import.zip(self.page))?;
        blocking(move || {
            import.write(&last.data)?;
            Ok::<_, EngineError>((import.finish()?, last))
        })
        .await
    }
}
