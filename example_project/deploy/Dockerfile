# The example shop's image, used for the website, the workers and the maintenance process.
#
#     docker build --file example_project/deploy/Dockerfile --tag shop .

FROM python:3.13-slim AS build
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY django_pgjobs django_pgjobs
RUN pip wheel --no-cache-dir --no-deps --wheel-dir /wheels .

FROM python:3.13-slim
# hadolint ignore=DL3008
RUN apt-get update && apt-get install --yes --no-install-recommends tini && rm -rf /var/lib/apt/lists/*
WORKDIR /srv/shop
COPY --from=build /wheels /wheels
RUN pip install --no-cache-dir /wheels/*.whl "psycopg[binary]~=3.3" "django-environ~=0.12" "aiosmtpd~=1.4"
COPY example_project example_project
# Log lines are written immediately, and the root file system can be read-only.
ENV PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
USER 10001
# As process 1, Python would miss a SIGTERM that comes while it imports the project.
ENTRYPOINT ["tini", "--"]
# Use the exec form (with brackets): a shell would not forward signals.
CMD ["python", "example_project/manage.py", "pgjobs_worker", "--alive-file", "/tmp/alive"]
