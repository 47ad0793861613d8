---
join_recipe_packages: [mmdebstrap, zstd, ca-certificates, debian-archive-keyring]
