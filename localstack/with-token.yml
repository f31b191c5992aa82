# Adds to docker-compose.yml: make up LOCALSTACK_TAG=...
# The image's name is fixed here, so that no other image receives the token.
services:
  aws:
    image: "localstack/localstack:${LOCALSTACK_TAG:?choose a tag}"
    environment:
      LOCALSTACK_AUTH_TOKEN: "${LOCALSTACK_AUTH_TOKEN:?export your LocalStack token}"
