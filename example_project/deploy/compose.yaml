# The example shop on one machine: http://localhost:8000
#
#     docker compose --file example_project/deploy/compose.yaml up --build

# Each service gets its own image name, because parallel builds of one tag can collide.
x-shop: &shop
  build:
    context: ../..
    dockerfile: example_project/deploy/Dockerfile
  environment:
    DATABASE_URL: postgres://shop:shop@database/shop
    EMAIL_HOST: mail
  depends_on:
    migrate:
      condition: service_completed_successfully

services:
  database:
    image: postgres:18
    environment:
      POSTGRES_USER: shop
      POSTGRES_PASSWORD: shop
    volumes:
      - database:/var/lib/postgresql
    healthcheck:
      # Check over TCP: the temporary server that initializes a new volume also responds on the socket.
      test: ["CMD", "pg_isready", "--host", "127.0.0.1", "--username", "shop"]
      interval: 2s
      retries: 30

  migrate:
    <<: *shop
    command: ["python", "example_project/manage.py", "migrate"]
    depends_on:
      database:
        condition: service_healthy

  website:
    <<: *shop
    command: ["python", "example_project/manage.py", "runserver", "--noreload", "0.0.0.0:8000"]
    ports:
      - "127.0.0.1:8000:8000"

  worker:
    <<: *shop
    restart: always
    # PGJOBS["SHUTDOWN_TIMEOUT"] plus 15 seconds.
    stop_grace_period: 30s

  maintenance:
    <<: *shop
    command: ["python", "example_project/manage.py", "pgjobs_maintain"]
    restart: always

  # Prints the email that the shop sends.
  mail:
    <<: *shop
    command: ["python", "-m", "aiosmtpd", "--nosetuid", "--listen", "0.0.0.0:2525"]
    depends_on: []

volumes:
  database:
