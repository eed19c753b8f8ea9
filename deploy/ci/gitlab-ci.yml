# Runs Holdfast's scenarios on GitLab, in four shards. Add this job to .gitlab-ci.yml and set the variable
# HOLDFAST_SIM_DEB to the URL of the holdfast-sim package of the version that you deploy.
# Your own scenarios in scenarios/ run together with the built-in ones.
holdfast-scenarios:
  image: debian:bookworm-slim
  parallel: 4
  script:
    - apt-get update && apt-get install --yes ca-certificates curl
    - curl --fail --location --output /tmp/holdfast-sim.deb "$HOLDFAST_SIM_DEB"
    - apt-get install --yes /tmp/holdfast-sim.deb
    - holdfast-sim sweep --seeds 1..9 --shard "$CI_NODE_INDEX/$CI_NODE_TOTAL" --junit junit.xml
  artifacts:
    when: always
    paths:
      - failures/
    reports:
      junit: junit.xml
