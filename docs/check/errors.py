"""Compares the services, status codes, headers and causes of problems in the manual with the sources."""

import re
from collections.abc import Iterator

import pages
import repository

PAGE = "docs/reference/grpc-and-errors.md"
PROBLEMS = "docs/reference/problems.md"

# The constructors of `tonic::Status` that make an error.
STATUS = re.compile(
    r"\bStatus::(cancelled|unknown|invalid_argument|deadline_exceeded|not_found|already_exists|permission_denied"
    r"|resource_exhausted|failed_precondition|aborted|out_of_range|unimplemented|internal|unavailable|data_loss"
    r"|unauthenticated)\b"
)


def check() -> Iterator[str]:
    own_protos = [path for path in repository.files() if re.fullmatch(r"proto/\w+\.proto", path)]
    protos = "\n".join(map(repository.read, own_protos))
    sources = repository.rust("node/", "shared/")

    services = re.findall(r"^service (\w+)", protos, re.MULTILINE)
    introduction = repository.read(PAGE).partition("\n## ")[0]
    yield from pages.differences(PAGE, "service", pages.names(introduction), services)

    codes = [code.upper() for code in STATUS.findall(sources)]
    yield from pages.differences(PAGE, "status code", pages.names(pages.section(PAGE, "Status codes")), codes)

    headers = re.findall(r'_HEADER: &str = "(raftdeck-[a-z-]+)"', sources)
    yield from pages.differences(PAGE, "header", pages.names(pages.section(PAGE, "Headers")), headers)

    causes = [cause.lower() for cause in re.findall(r"PROBLEM_CAUSE_(\w+) = [1-9]", protos)]
    causes += ["unspecified", *re.findall(r'name: "(\w+)"', repository.read("node/crates/diagnosis/src/kind.rs"))]
    documented = pages.names(pages.section(PROBLEMS, "Causes"))
    yield from pages.differences(PROBLEMS, "cause", documented, causes)
