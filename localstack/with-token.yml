# Override file for docker-compose.yml, used by make up LOCALSTACK_TAG=<tag>. The image name is hardcoded so that no
# other image can receive the token.
services:
  aws:
    image: "localstack/localstack:${LOCALSTACK_TAG:?choose a tag}"
    environment:
      LOCALSTACK_AUTH_TOKEN: "${LOCALSTACK_AUTH_TOKEN:?export your LocalStack token}"
