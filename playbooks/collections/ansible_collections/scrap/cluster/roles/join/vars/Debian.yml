---
join_recipe_packages: [mmdebstrap, zstd, ca-certificates]
