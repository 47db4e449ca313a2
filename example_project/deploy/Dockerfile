# Image of the example shop: website, worker and maintenance are commands of the same one.
#
#     docker build --file example_project/deploy/Dockerfile --tag shop .

FROM python:3.13-slim AS build
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY django_pgjobs django_pgjobs
RUN pip wheel --no-cache-dir --no-deps --wheel-dir /wheels .

FROM python:3.13-slim
WORKDIR /srv/shop
COPY --from=build /wheels /wheels
RUN pip install --no-cache-dir /wheels/*.whl "psycopg[binary]~=3.3" "django-environ~=0.12" "aiosmtpd~=1.4" "django-tasks~=0.12"
COPY example_project example_project
# Lines of the log appear at once, and the root file system may be read-only.
ENV PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
USER 10001
# With brackets: a shell in between would not pass on signals.
CMD ["python", "example_project/manage.py", "pgjobs_worker", "--alive-file", "/tmp/alive"]
