# Set SHOP_IMAGE to an image with your code and effect-journal[cli,postgres].
# The passwords must be URL-safe.
# Before the first start, create the journal: docker compose run --rm init
services:
  db:
    image: postgres:17
    environment:
      POSTGRES_DB: shop
      POSTGRES_PASSWORD: ${ADMIN_PASSWORD:?}
    volumes: [data:/var/lib/postgresql/data]
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1]
      interval: 2s
      retries: 30
    restart: unless-stopped

  init:
    profiles: [by-hand]  # `up` must not replace a lost journal with a new one.
    image: ${SHOP_IMAGE:?}
    command: [journal, init, "postgresql://postgres@db/shop"]
    environment:
      PGPASSWORD: ${ADMIN_PASSWORD:?}
    depends_on:
      db: {condition: service_healthy}

  migrate:
    image: ${SHOP_IMAGE:?}
    command: [journal, store, migrate, "postgresql://postgres@db/shop"]
    environment:
      PGPASSWORD: ${ADMIN_PASSWORD:?}
    depends_on:
      db: {condition: service_healthy}

  grant:
    image: postgres:17
    command:
      - psql
      - postgresql://postgres@db/shop
      - --set=ON_ERROR_STOP=1
      - >-
        --command=DO 'BEGIN CREATE ROLE shop LOGIN;
        EXCEPTION WHEN duplicate_object THEN END'
      - --command=ALTER ROLE shop PASSWORD '${SHOP_PASSWORD:?}'
      - --command=CALL journal.grant_access('shop', 'writer')
    environment:
      PGPASSWORD: ${ADMIN_PASSWORD:?}
    depends_on:
      migrate: {condition: service_completed_successfully}

  worker:
    image: ${SHOP_IMAGE:?}
    command: [python, worker.py]  # your script that runs the consumers
    environment:
      JOURNAL_URL: postgresql://shop@db/shop
      PGPASSWORD: ${SHOP_PASSWORD:?}
    deploy:
      replicas: 2  # One runs each consumer, and the other stands by.
    stop_grace_period: 40s  # longer than your slowest effect
    restart: unless-stopped
    depends_on:
      grant: {condition: service_completed_successfully}

volumes:
  data:
