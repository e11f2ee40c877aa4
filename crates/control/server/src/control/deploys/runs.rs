//! Starts and cancels runs of jobs and services.

use manager::{Request, RunRequest};
use model::{Halt, Run, RunCause, RunNumber};
use proto::v1;
use tonic::Status;

use super::write::read_key;
use crate::{access::Authorized, control::Control};

impl Control {
    pub(crate) async fn do_start_run(
        &self,
        asked: Authorized<v1::StartRunRequest>,
    ) -> Result<v1::StartRunResponse, Status> {
        let v1::StartRunRequest { service, key, attached } = asked.into_inner();
        let cause = if attached { RunCause::Attached { key } } else { RunCause::Request { key } };
        let request = Request::Run { service: read_key(service)?, request: RunRequest::Start { cause } };
        let reply = self.request(request).await?;
        let current = reply.services().filter_map(|applied| applied.current.as_ref());
        let run = current.flat_map(|service| service.runs.iter()).find(|run| run.cause == cause);
        let run = run.ok_or_else(|| Status::internal("the answer to the request lacks the run"))?;
        Ok(v1::StartRunResponse { run: run.number.0 })
    }

    pub(crate) async fn do_cancel_run(
        &self,
        asked: Authorized<v1::CancelRunRequest>,
    ) -> Result<v1::CancelRunResponse, Status> {
        let v1::CancelRunRequest { service, run } = asked.into_inner();
        let named = run.map(RunNumber);
        let request =
            Request::Run { service: read_key(service)?, request: RunRequest::Cancel { run: named } };
        let reply = self.request(request).await?;
        let is_cancelled = |run: &&Run| match named {
            Some(number) => run.number == number,
            None => run.end.is_none() && run.halt == Some(Halt::Cancelled),
        };
        let current = reply.services().filter_map(|applied| applied.current.as_ref());
        let runs = current.flat_map(|service| service.runs.iter()).filter(is_cancelled);
        Ok(v1::CancelRunResponse { runs: runs.map(|run| run.number.0).collect() })
    }
}
