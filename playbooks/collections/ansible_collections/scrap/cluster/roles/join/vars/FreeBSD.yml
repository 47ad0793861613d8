---
# The recipes build Linux systems.
join_recipe_packages: []
