// libyaml's parser, as a Swift module.
#include <yaml.h>
